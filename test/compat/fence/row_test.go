package fence_test

import (
	"database/sql"
	"errors"
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/fence"
)

// A stale holder and its successor each pay 80 out of 100 with the statements of docs/fencing.md, in every order.
func TestTokenColumnPreventsDoublePayment(t *testing.T) {
	page, err := os.ReadFile("../../../docs/fencing.md")
	require.NoError(t, err)
	statements := regexp.MustCompile("(?m)^(UPDATE accounts .*)-- the (?:read|write)$").FindAllStringSubmatch(string(page), -1)
	require.Len(t, statements, 2)
	read, write := statements[0][1], statements[1][1]
	for _, statement := range []string{read, write} {
		// SQLite takes $1 for a name, and drivers such as mattn/go-sqlite3 bind names in the order in which they appear.
		require.Regexp(t, `^[^$]*\$1[^$]*\$2`, statement)
	}

	inEachDatabase(t, patience, func(t *testing.T, d *database) {
		if d.dialect == fence.MySQL || d.level > sql.LevelReadCommitted {
			return // MySQL has no RETURNING, and there is no transaction
		}
		_, err := d.Exec("CREATE TABLE accounts (id int, balance int, token bigint NOT NULL DEFAULT 0)")
		require.NoError(t, err)
		defer d.Exec("DROP TABLE accounts")
		for id, order := range []string{"aabb", "abab", "abba", "baab", "baba", "bbaa"} {
			_, err := d.Exec("INSERT INTO accounts (id, balance) VALUES ($1, 100)", id)
			require.NoError(t, err)
			paid, seen := 0, make(map[rune]int)
			for _, holder := range order {
				token := int64(holder)
				switch balance, hasRead := seen[holder]; {
				case !hasRead:
					if err := d.QueryRow(read, token, id).Scan(&balance); !errors.Is(err, sql.ErrNoRows) {
						require.NoError(t, err)
					}
					seen[holder] = balance
				case balance >= 80:
					result, err := d.Exec(write, balance-80, id, token)
					require.NoError(t, err)
					rows, err := result.RowsAffected()
					require.NoError(t, err)
					paid += 80 * int(rows)
				}
			}
			require.Equal(t, 80, paid, order)
		}
	})
}
