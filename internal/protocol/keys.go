package protocol

import (
	"crypto/sha256"
	"encoding/hex"
	"strconv"
	"strings"
	"sync"
)

// Reserved is the prefix of everything that the library keeps in Redis other than the lock keys themselves. A lock key
// may not begin with it.
const Reserved = "redislock:"

const (
	// FenceKey holds the last fencing token. One counter that never decreases serves all keys, and needs no cleanup.
	FenceKey = Reserved + "fence"

	queueKeys    = Reserved + "queue:"
	shortestKeys = Reserved + "shortest:"
	SkippedKeys  = Reserved + "skipped:"
	sharerKeys   = Reserved + "sharers:"

	// ProbeKey never exists. A server that refuses to delete it is not a master.
	ProbeKey = Reserved + "probe"

	// rivalKeys, followed by the lock key, holds which manager was last refused by
	// a node of a quorum.
	rivalKeys = Reserved + "rival:"

	// pollKeys, followed by the lock key, exists while a waiting manager polls because it receives no release events.
	pollKeys = Reserved + "poll:"

	// highestKeys, followed by the name of a resource, holds the highest token of any write to that resource.
	highestKeys = Reserved + "highest:"

	// aboutKeys, followed by the lock key, holds the holder's description of itself. For a leader, it is also the name
	// of the channel that announces a change of leader.
	aboutKeys = Reserved + "about:"

	// descriptionKeys, followed by the lock key, holds the age, token and note of its holder. For a sharer, its id
	// comes first.
	descriptionKeys = Reserved + "description:"

	// brokenKeys, followed by the lock key, records the last holder whose lock break.lua took away.
	brokenKeys = Reserved + "broken:"

	// resumedKeys, followed by a digest of an owner value and the lock key, records that a handle was used.
	resumedKeys = Reserved + "resumed:"

	// LimitedKeys, followed by the lock key, records for a minute when the latest call of SetLimit began.
	LimitedKeys = Reserved + "limited:"

	// managerKeys, followed by a manager's id, holds that manager's identity.
	managerKeys = Reserved + "manager:"

	// GrantChannel, followed by a manager's id, is the channel that notifies the manager when one of its waiters has
	// become the holder.
	GrantChannel = Reserved + "grant:"

	// FreedChannel, followed by the lock key, is the channel on which a node of a quorum announces the owner value that this
	// library has just removed from the key. retract.lua and break.lua spell the name out.
	FreedChannel = Reserved + "freed:"
)

// Keys are the Redis keys of one lock. The side keys hash to the slot of the lock key, so that one script may use them
// all in a cluster.
type Keys struct {
	Lock     string // the prefix and the name that the caller gave
	Queue    string // sorted set: the waiters, by the time they joined
	Shortest string // string: the shortest TTL among the waiters, in ms
	Skipped  string // sorted set: the waiters that were skipped as dead, by the time they joined
	Sharers  string // sorted set: the holders that share the lock; see sharing.lua
}

// KeysOf returns the keys of a lock.
func KeysOf(lock string) Keys {
	side := sideKey("", lock)
	all := queueKeys + side + shortestKeys + side + SkippedKeys + side + sharerKeys + side // one allocation
	queue := len(queueKeys) + len(side)
	shortest := queue + len(shortestKeys) + len(side)
	skipped := shortest + len(SkippedKeys) + len(side)
	return Keys{
		Lock:     lock,
		Queue:    all[:queue],
		Shortest: all[queue:shortest],
		Skipped:  all[shortest:skipped],
		Sharers:  all[skipped:],
	}
}

// QueueOf returns the key of the queue alone, which is all that a simple release needs.
func QueueOf(lock string) string { return sideKey(queueKeys, lock) }

// AboutOf returns the key of the holder's record, which is also the name of the channel that announces a change of
// leader.
func AboutOf(lock string) string { return sideKey(aboutKeys, lock) }

// DescriptionOf returns the key of a holder's description. sharer is the id of a sharer, or "" for an exclusive holder.
func DescriptionOf(lock, sharer string) string { return sideKey(descriptionKeys+sharer, lock) }

// BrokenOf returns the key that records the last holder broken by break.lua.
func BrokenOf(lock string) string { return sideKey(brokenKeys, lock) }

// resumedOf returns the key that records the use of a handle. Its name does not reveal the owner value.
func resumedOf(lock, value string) string {
	sum := sha256.Sum256([]byte(value))
	return sideKey(resumedKeys+hex.EncodeToString(sum[:8])+":", lock)
}

// ManagerOf returns the key that holds a manager's identity.
func ManagerOf(id string) string { return managerKeys + id }

// HighestOf returns the key that holds the highest token of any write to a resource. See package fence.
func HighestOf(resource string) string { return sideKey(highestKeys, resource) }

// sideKey returns the lock's side key with the given prefix.
func sideKey(prefix, lock string) string {
	// Redis hashes the text between the first "{" and the next "}", or the whole key if there is no such text. The
	// three forms below begin or end differently, so that no two keys share a side key.
	if hashTag(lock) != lock {
		return prefix + ":" + lock // the key has its own hash tag
	}
	if strings.Contains(lock, "}") {
		// The brace would end the hash tag too early. Use another tag of the same slot, followed by the key.
		return prefix + "{" + SlotTag(SlotOf(lock)) + "}}" + lock
	}
	return prefix + "{" + lock + "}"
}

// KeyspaceChannel returns the channel on which Redis publishes the events of a key in the given database.
func KeyspaceChannel(database int, key string) string {
	return "__keyspace@" + strconv.Itoa(database) + "__:" + key
}

// hashTag returns the part of the key that decides its slot.
func hashTag(key string) string {
	if _, rest, found := strings.Cut(key, "{"); found {
		if tag, _, found := strings.Cut(rest, "}"); found && tag != "" {
			return tag
		}
	}
	return key
}

// Slots is the number of hash slots.
const Slots = 16384

// SlotOf returns the Redis Cluster slot of a key (Redis Cluster specification:
// CRC16, XMODEM variant, of the hash tag, modulo 16384).
func SlotOf(key string) uint16 {
	return crc16(hashTag(key)) % Slots
}

func crc16(s string) (crc uint16) {
	for i := range len(s) {
		crc = extendCRC(crc, s[i])
	}
	return crc
}

// extendCRC returns the checksum of a text followed by b, given that of the text.
func extendCRC(crc uint16, b byte) uint16 {
	// The polynomial is x^16 + x^12 + x^5 + 1. Dividing the top byte by it gives q; the shifts subtract q times it.
	q := crc>>8 ^ uint16(b)
	q ^= q >> 4
	return crc<<8 ^ q<<12 ^ q<<5 ^ q
}

// SlotTag returns a short string that hashes to the slot.
func SlotTag(slot uint16) string {
	return strconv.Itoa(int(slotTags()[slot]))
}

// PrepareSlotTags builds the table behind SlotTag, which takes a millisecond once in a process. Under a manager's mutex, that
// would delay the signal of a loss. Any manager may need a tag: for a sharded endpoint, or for a key with a stray "}".
func PrepareSlotTags() { slotTags() }

// slotTags maps each slot to the smallest positive number whose digits hash to it. It tries some 100,000 numbers, so
// it formats none of them.
var slotTags = sync.OnceValue(func() *[Slots]uint32 {
	var tags [Slots]uint32
	crcs := make([]uint16, 1, 1<<17) // the checksum of each number so far
	for n, left := uint32(1), Slots; left > 0; n++ {
		crc := extendCRC(crcs[n/10], '0'+byte(n%10))
		crcs = append(crcs, crc)
		if tags[crc%Slots] == 0 {
			tags[crc%Slots] = n
			left--
		}
	}
	return &tags
})

// SharedNames returns the names that the keys of a slot share: the key of the fence, the prefix of grant channels, and
// a key that never exists. tag hashes to the slot; without a cluster it is empty.
func SharedNames(tag string) (fence, grants, probe string) {
	grants = GrantChannel
	if tag != "" {
		grants += "{" + tag + "}:"
	}
	return inSlot(FenceKey, tag), grants, inSlot(ProbeKey, tag)
}

// inSlot returns the name of a key that a cluster has once for each slot. tag is as for SharedNames.
func inSlot(key, tag string) string {
	if tag == "" {
		return key
	}
	return key + ":{" + tag + "}"
}
