//go:build unix

package doctor

import (
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock/cmd/redislock/internal/connect"
	"github.com/stretchr/testify/require"
)

// onChecklist returns an imitation of what doctor reads from a setup with the values of the manual's checklist. Real
// servers with those values would refuse writes, or fail over, when the machine is busy.
func onChecklist(t *testing.T, cluster bool) *Examination {
	t.Helper()
	page, err := os.ReadFile("../../../../docs/redis.md")
	require.NoError(t, err)
	advised := func(name string) string {
		match := regexp.MustCompile(name + ` (?:main )?(\w+)`).FindSubmatch(page)
		require.NotNil(t, match, "the checklist lacks %s", name)
		return string(match[1])
	}
	with := func(addr string, names ...string) member {
		m := member{addr: addr, settings: make(map[string]int)}
		for _, name := range names {
			require.NoError(t, m.note(name, advised(name)))
		}
		return m
	}

	x := &Examination{server: new(connect.Servers), slots: cluster}
	x.MaxTTL, err = time.ParseDuration(advised("--restart-guard"))
	require.NoError(t, err)
	x.server.Replicas.N = with("", "--replicas").settings["--replicas"]
	ofTopology := []string{nodeTimeout, migration}
	if !cluster {
		ofTopology, x.server.Failover = []string{syncDelay}, new(redis.FailoverOptions)
		for _, addr := range []string{"s0", "s1", "s2"} {
			m := with(addr, downAfter)
			replicas := []instance{{addr: "r0", runID: "id0"}, {addr: "r1", runID: "id1"}}
			m.view = view{master: instance{addr: "m", runID: "id"}, replicas: replicas, peers: make([]instance, 2), quorum: 2}
			x.sentinels = append(x.sentinels, m)
		}
	}
	node := func(addr, followers string) member {
		m := with(addr, append([]string{minReplicas, maxLag}, ofTopology...)...)
		m.info = fields("redis_version:7.0.15\nmin_slaves_good_slaves:0\nmaxmemory_policy:" + advised("maxmemory-policy") + "\n" + followers)
		m.tried = true
		return m
	}
	x.masters = []shard{{
		master:   node("m", "connected_slaves:2\nslave0:ip=r0,port=1,state=online,offset=9\nslave1:ip=r1,port=1,state=online,offset=9"),
		replicas: []member{node("r0", "connected_slaves:0"), node("r1", "connected_slaves:0")},
		online:   2,
	}}
	return x
}

// judged returns the checklist's findings of one level, as lines of "server: text".
func judged(x *Examination, l level) (lines string) {
	x.findings = nil
	x.compareWithChecklist()
	for _, f := range x.findings {
		if f.Level == l {
			lines += f.Server + ": " + f.Text + "\n"
		}
	}
	return lines
}

// warnsOnly requires one warning, which matches the pattern, or none if that is empty.
func warnsOnly(t *testing.T, x *Examination, pattern string) {
	t.Helper()
	require.Empty(t, judged(x, bad))
	if pattern == "" {
		require.Empty(t, judged(x, warning))
	} else {
		require.Regexp(t, "^"+pattern+".*\n$", judged(x, warning))
	}
}

func TestDoctorNamesEachDeviationFromTheChecklist(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		setting, is string
		value       int
		want        string
	}{
		{minReplicas, "too low, the default", 0, "is 0, .* successor: set it to 1"},
		{minReplicas, "too high", 2, "is 2, .* after a failover: set it to 1"},
		{maxLag, "too low", 0, "is 0, .* off: set it to 2"},
		{maxLag, "too high", 3, "is 3, .* after 5s.* set it to 2"},
		{maxLag, "the default", 10, "is 10, .* after 5s.* set it to 2"},
		{syncDelay, "too high", 1, "is 1, .* set it to 0"}, // it cannot be too low
		{syncDelay, "the default", 5, "is 5, .* set it to 0"},
		{downAfter, "too low", 4999, "is 4999, .* still takes writes: set it to 5000"},
		{downAfter, "too high", 14001, "is 14001, .* TTL of 30s .* set it to 5000"},
		{downAfter, "the default", 30000, "is 30000, .* set it to 5000 .* at least 1m2s"},
		{nodeTimeout, "too low", 4999, "is 4999, .* still takes writes: set it to 5000"},
		{nodeTimeout, "too high", 14001, "is 14001, .* TTL of 30s .* set it to 5000"},
		{nodeTimeout, "the default", 15000, "is 15000, .* set it to 5000 .* at least 32s"},
		{migration, "the default", 1, "is yes, .* set it to no"},
	} {
		t.Run(row.setting+" is "+row.is, func(t *testing.T) {
			changed := 0
			for _, cluster := range []bool{false, true} {
				x := onChecklist(t, cluster)
				warnsOnly(t, x, "")
				for _, m := range append(x.masters[0].members(), x.sentinels...) {
					if right, ok := m.settings[row.setting]; ok {
						m.settings[row.setting] = row.value
						warnsOnly(t, x, m.addr+": "+row.setting+" "+row.want)
						m.settings[row.setting] = right
						changed++
					}
				}
			}
			require.NotZero(t, changed)
		})
	}
}

func TestDoctorTellsSlipsFromRightSetups(t *testing.T) {
	t.Parallel()
	const (
		replica = "ip=a,port=1,state=online,offset=9"
		tool    = "ip=a,port=0,state=online,offset=9"
		backup  = "ip=a,port=0,state=online,offset=0"
	)
	type setup struct {
		*Examination
		master, r0, r1 map[string]string // their INFO
		s0             *view
	}
	for name, row := range map[string]struct {
		change func(setup)
		want   string
	}{
		"eviction":                 {func(s setup) { s.r0["maxmemory_policy"] = "volatile-lru" }, "r0: maxmemory-policy is volatile-lru"},
		"waiting for all replicas": {func(s setup) { s.server.Replicas.N = 2 }, "m: .* after a failover: use 1"},
		"waiting for no replica":   {func(s setup) { s.server.Replicas.N = 0 }, ""},

		"a short TTL":                   {func(s setup) { s.MaxTTL = 10 * time.Second }, ""},
		"a long timeout and a long TTL": {func(s setup) { s.sentinels[0].settings[downAfter], s.MaxTTL = 30000, 62*time.Second }, ""},
		"a long timeout and no TTL":     {func(s setup) { s.sentinels[0].settings[downAfter], s.MaxTTL = 30000, 0 }, ""},

		"a chain":                        {func(s setup) { s.r0["slave0"] = replica }, `r0: it has replicas of its own \(a:1\)`},
		"a chain that is never promoted": {func(s setup) { s.r0["slave0"], s.r0["slave_priority"] = replica, "0" }, ""},
		"a tool on the master":           {func(s setup) { s.master["slave2"] = tool }, "m: a tool at a"},
		"a tool on a replica":            {func(s setup) { s.r0["slave0"] = tool }, "r0: a tool at a"},
		"backups":                        {func(s setup) { s.master["slave2"], s.r0["slave0"] = backup, backup }, ""},

		"no replica to promote":     {func(s setup) { s.r0["slave_priority"], s.r1["slave_priority"] = "0", "0" }, "m: replica-priority is 0"},
		"the master out of reach":   {func(s setup) { s.s0.master.down = true }, "s0: .* master for dead.* auth-pass"},
		"a sentinel without +info":  {func(s setup) { s.s0.master.runID, s.s0.replicas = "", nil }, `s0: .* INFO.* \+info on every server`},
		"a master that lost +info":  {func(s setup) { s.s0.master.infoAge = time.Minute }, `s0: .* INFO.* \+info on every server`},
		"no replica known":          {func(s setup) { s.s0.replicas = nil }, "s0: it knows no replica"},
		"no replica announced":      {func(s setup) { s.s0.replicas, s.s0.unlisted = nil, 2 }, ""},
		"all replicas out of reach": {func(s setup) { s.s0.replicas[0].down, s.s0.replicas[1].down = true, true }, "s0: .* every replica for dead"},
		"only a backup in reach":    {func(s setup) { s.s0.replicas = []instance{{addr: "r0", down: true}, {}} }, "s0: .* every replica for dead"},
		"one sentinel out of reach": {func(s setup) { s.s0.peers[0].down = true }, ""},
		"no quorum":                 {func(s setup) { s.s0.peers = nil }, "s0: it reaches 1 of 1 .* needs 2"},
		"no majority":               {func(s setup) { s.s0.quorum, s.s0.peers = 1, []instance{{down: true}} }, "s0: it reaches 1 of 2 .* needs 2"},

		"a master with two addresses": {func(s setup) { s.s0.master.addr = "alias" }, ""},
		"a restarted master":          {func(s setup) { s.s0.master.runID = "new" }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			x := onChecklist(t, false)
			s := x.masters[0]
			row.change(setup{x, s.master.info, s.replicas[0].info, s.replicas[1].info, &x.sentinels[0].view})
			warnsOnly(t, x, row.want)
		})
	}
}

func TestDoctorPassesOnlyASentinelThatCanPromoteAReplica(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ field, value, want string }{
		{"flags", "s_down,slave", "is out of its reach"},
		{"flags", "slave,disconnected", "is out of its reach"},
		{"runid", "", `does not answer its INFO: .* \+info on every server`},
		{"info-refresh", "30000", ""},
		{"info-refresh", "30001", "does not answer its INFO"},
		{"slave-priority", "1", ""},
		{"slave-priority", "0", "has replica-priority 0"},
		{"master-link-down-time", "-1000", ""}, // it has not been connected since its start
		{"master-link-down-time", "50000", ""},
		{"master-link-down-time", "51000", "has been without its master for 51s"},
	} {
		t.Run(row.field+" is "+row.value, func(t *testing.T) {
			x := onChecklist(t, false)
			v := &x.sentinels[0].view
			reply := map[any]any{"ip": "r0", "port": "1", "runid": "id0"}
			reply[row.field] = row.value
			v.replicas[0] = instanceOf(reply)
			warnsOnly(t, x, "") // the other one will do

			v.replicas[1].barred = true
			v.replicas = append(v.replicas, instance{}) // a backup
			if row.want == "" {
				warnsOnly(t, x, "")
				return
			}
			warnsOnly(t, x, "s0: it can promote no replica, .* r0:1 "+row.want+".* r1 has replica-priority 0")

			v.unlisted = 1
			if v.replicas[0].barred {
				warnsOnly(t, x, "")
			} else {
				warnsOnly(t, x, "s0: .* the others are not checked. r0:1 "+row.want)
			}
			require.NotRegexp(t, "s0: .* and a replica", judged(x, good))
		})
	}
}

func TestDoctorWarnsAgainstAFreshReplicaForAStalledMaster(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		online, toWait, toWrite int
		warns                   bool
	}{
		"no replica":             {warns: true},
		"too few to wait for":    {online: 1, toWait: 2, toWrite: 1, warns: true},
		"too few to write":       {online: 1, toWrite: 2, warns: true},
		"only the spare is gone": {online: 1, toWait: 1, toWrite: 1},
		"an unknown number":      {online: -1, toWait: 1, toWrite: 1},
	} {
		t.Run(name, func(t *testing.T) {
			for _, cluster := range []bool{false, true} {
				x := onChecklist(t, cluster)
				s := &x.masters[0]
				s.online, x.server.Replicas.N, s.master.settings[minReplicas] = row.online, row.toWait, row.toWrite
				all := judged(x, warning)
				require.Equal(t, row.warns, strings.Contains(all, "no fresh replica"), all)
			}
		})
	}
}

func TestAnAllClearNamesOnlyWhatWasCompared(t *testing.T) {
	t.Parallel()
	x := onChecklist(t, false)
	s := &x.masters[0]
	s.master.settings, s.master.err = nil, errors.New("no CONFIG")
	s.replicas[1] = member{addr: "r1", err: errors.New("no answer")}
	x.sentinels = x.sentinels[:1]
	require.Equal(t, `s0: this sentinel passes these checks: down-after-milliseconds (which needs TTLs of at least 12s), contact with the master and a replica, quorum
m: 2 online: every program must wait for 1, with WithReplicas or --replicas. Otherwise a replaced master that wakes from a freeze while it is cut off may give a lock a second holder
r0: this replica passes these checks: version, min-replicas-to-write, min-replicas-max-lag, repl-diskless-sync-delay, maxmemory-policy, the user's rights, no replica of its own, no tool seen among its followers
`, judged(x, good))
	require.Equal(t, `m: not checked on this master: no CONFIG. It passes these checks: version, min-replicas-to-write is on, no tool seen among its followers
r1: not checked on this replica: no answer
`, judged(x, warning))
}

func TestMinReplicasIsNotCalledRightIfTheReplicasAreUncounted(t *testing.T) {
	t.Parallel()
	x := onChecklist(t, false)
	s := &x.masters[0]
	s.online, s.replicas[0].settings[minReplicas] = -1, 5
	require.Contains(t, judged(x, good), "r0: this replica passes these checks: version, min-replicas-to-write is on,")
}

func TestVersionsWhoseScriptsIgnoreMinReplicas(t *testing.T) {
	t.Parallel()
	const from60, from62 = "m: .* upgrade to 6.0.17, 6.2.7 or 7", "m: .* upgrade to 6.2.7 or 7"
	x := onChecklist(t, false)
	for version, want := range map[string]string{"6.0.9": from60, "6.0.16": from60, "6.0.17": "", "6.2.0": from62, "6.2.6": from62, "6.2.7": "", "6.2.14": "", "7.0.0": ""} {
		x.masters[0].master.info["redis_version"] = version
		warnsOnly(t, x, want)
	}
}

func TestALongerLagNeedsAKnownTimeout(t *testing.T) {
	t.Parallel()
	x := onChecklist(t, false)
	x.sentinels = nil
	warnsOnly(t, x, "")
	x.masters[0].master.settings[maxLag]++
	warnsOnly(t, x, "m: min-replicas-max-lag is 3, .* not checked")
}
