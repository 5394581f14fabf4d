package lock

import (
	"runtime/pprof"
	"sync"
)

const profileName = "redislock.held"

// heldProfile lists the held locks, each with the stack of the goroutine that waited for it.
var heldProfile = sync.OnceValue(func() *pprof.Profile {
	if p := pprof.Lookup(profileName); p != nil {
		return p // another copy of this package in the program registered it
	}
	return pprof.NewProfile(profileName)
})

// addToProfile lists an acquired lock in the profile, with the stack of the goroutine that reads the result.
func (l *Lock) addToProfile() {
	table := l.table
	table.Mu.Lock()
	defer table.Mu.Unlock()
	if !l.HasEnded() && !l.readExtras().inProfile {
		l.ensureExtras().inProfile = true
		heldProfile().Add(l, 4) // skip the frames below the public call
		l.addEndHook(func(error) { heldProfile().Remove(l) })
	}
}
