package protocol

import (
	"cmp"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
)

// A Chase follows a chain of waits: from a waiter to the holder of its key, on to the key that this holder waits for,
// and so on until it is back at the start. Each manager adds what it knows about its own locks and forwards the chase.
// A chase that returns has found a cycle, and goes round once more. If it finds the same waits and holds, they all
// existed at the same time.
type Chase struct {
	Manager string   // where it began
	Wait    uint64   // the number of the lock that waits there
	Links   []Link   // the links so far; the last one's holder is a lock of the receiver
	Before  []uint64 `json:",omitempty"` // the digest of the first round
}

// A Link says that one lock waits for another.
type Link struct {
	Key    []byte // the key in Redis, which may contain any bytes
	Waiter End
	Holder End
}

// An End is a lock at one end of a link.
type End struct {
	Manager string
	Number  uint64 // the lock's number in its manager
	ID      string // derived from the owner value
	Since   int64  `json:",omitempty"` // waiter only: when its wait began, in us since the epoch
}

// Compare orders waits by when they began. All managers get the same order.
func (e End) Compare(other End) int {
	return cmp.Or(cmp.Compare(e.Since, other.Since), cmp.Compare(e.Manager, other.Manager), cmp.Compare(e.Number, other.Number))
}

// Digest returns a fingerprint of the links, for comparing two rounds. Lock numbers alone are not enough, as locks of
// two managers may have the same number.
func (c Chase) Digest() (digest []uint64) {
	for _, l := range c.Links {
		h := fnv.New64a()
		for _, end := range []End{l.Waiter, l.Holder} {
			fmt.Fprintln(h, end.Manager, end.Number)
		}
		digest = append(digest, h.Sum64())
	}
	return digest
}

// IsSecond reports whether the chase is in its second round, and has found the same as in the first.
func (c Chase) IsSecond() bool { return slices.Equal(c.Before, c.Digest()) }

func (c Chase) String() string {
	text, _ := json.Marshal(c) // cannot fail for this type
	return "chase " + c.Manager + " " + string(text)
}

// A Suspect asks a manager to check one of its waiting locks, which may have to give way in a cycle that another
// manager has found.
type Suspect struct {
	Manager string
	Wait    uint64
}

func (s Suspect) String() string {
	return "suspect " + s.Manager + " " + strconv.FormatUint(s.Wait, 10)
}
