package queue

// groupTable stores the groups of a queue, and finds them by the hashes of their keys. A queue can
// have as many groups as messages, so a group of one message takes about 70 bytes here, none of
// which the garbage collector scans.
type groupTable struct {
	chunks []*[groupChunk]group // the groups by number
	// rests holds the rest of each group's lane. A rest is nil until its group has had two ready
	// messages, and a chunk until it has a rest.
	rests  []*[groupChunk]*laneRest
	unused uint32   // the lowest number that has never been used
	free   []uint32 // numbers of freed groups
	// slots is a hash table with linear probing. Its length is a power of two, and it is at most
	// three quarters full.
	slots []groupSlot
	seed  uint64 // see groupConfig.Seed
	keyed int    // number of groups, excluding the unkeyed one
}

// groupSlot is an entry of groupTable.slots. It is empty if number is 0.
type groupSlot struct{ tag, number uint32 }

// unkeyed is the number of the group of messages without a key. No group has the number 0.
const unkeyed = 1

// groupChunk is the number of groups that are allocated together.
const groupChunk = 64

// tag mixes a hash with the seed. It uses the finalizer of SplitMix64.
func (t *groupTable) tag(hash uint64) uint32 {
	hash ^= t.seed
	hash = (hash ^ hash>>30) * 0xbf58476d1ce4e5b9
	return uint32((hash ^ hash>>27) * 0x94d049bb133111eb >> 32)
}

// newGroupTable returns a table that has only the unkeyed group.
func newGroupTable(seed uint64) groupTable {
	t := groupTable{chunks: []*[groupChunk]group{new([groupChunk]group)}, rests: []*[groupChunk]*laneRest{nil},
		unused: unkeyed + 1, slots: make([]groupSlot, minRingSize), seed: seed}
	t.at(unkeyed).place = placeNone
	return t
}

func (t *groupTable) at(n uint32) *group { return &t.chunks[n/groupChunk][n%groupChunk] }

// lane returns the lane of group n. Use addToLane to add to it.
func (t *groupTable) lane(n uint32) lane {
	if rests := t.rests[n/groupChunk]; rests != nil {
		return lane{&t.at(n).first, rests[n%groupChunk]}
	}
	return lane{first: &t.at(n).first}
}

func (t *groupTable) addToLane(n uint32, rank uint64) {
	l := t.lane(n)
	if l.rest == nil && *l.first != 0 {
		if t.rests[n/groupChunk] == nil {
			t.rests[n/groupChunk] = new([groupChunk]*laneRest)
		}
		l.rest = new(laneRest)
		t.rests[n/groupChunk][n%groupChunk] = l.rest
	}
	l.add(rank)
}

// find returns the number of the group with the given hash, or 0.
func (t *groupTable) find(hash uint64) uint32 { return t.slots[t.slotOf(hash)].number }

// slotOf returns the index of the slot for hash, or of an empty slot if there is no such group.
func (t *groupTable) slotOf(hash uint64) uint32 {
	tag, mask := t.tag(hash), uint32(len(t.slots)-1)
	for i := tag & mask; ; i = (i + 1) & mask {
		if s := t.slots[i]; s.number == 0 || s.tag == tag && t.at(s.number).hash == hash {
			return i
		}
	}
}

// insert adds an empty group with a hash that is neither 0 nor in the table, and returns its number.
func (t *groupTable) insert(hash uint64) (n uint32) {
	if last := len(t.free) - 1; last >= 0 {
		n, t.free = t.free[last], t.free[:last]
	} else if n, t.unused = t.unused, t.unused+1; n%groupChunk == 0 {
		t.chunks, t.rests = append(t.chunks, new([groupChunk]group)), append(t.rests, nil)
	}
	*t.at(n) = group{hash: hash, place: placeNone}
	if t.keyed++; t.keyed > len(t.slots)/4*3 {
		old := t.slots
		t.slots = make([]groupSlot, 2*len(old))
		for _, s := range old {
			if s.number != 0 {
				t.putSlot(s)
			}
		}
	}
	t.putSlot(groupSlot{t.tag(hash), n})
	return n
}

func (t *groupTable) putSlot(s groupSlot) {
	mask := uint32(len(t.slots) - 1)
	i := s.tag & mask
	for t.slots[i].number != 0 {
		i = (i + 1) & mask
	}
	t.slots[i] = s
}

// remove frees group n, which must be keyed and have an empty lane.
func (t *groupTable) remove(n uint32) {
	// Later slots move into the gap unless that would put them before their first choice.
	gap, mask := t.slotOf(t.at(n).hash), uint32(len(t.slots)-1)
	for i := (gap + 1) & mask; t.slots[i].number != 0; i = (i + 1) & mask {
		if (i-t.slots[i].tag)&mask >= (i-gap)&mask {
			t.slots[gap], gap = t.slots[i], i
		}
	}
	t.slots[gap] = groupSlot{}
	// The next group with this number inherits only small buffers.
	if r := t.lane(n).rest; r != nil && len(r.sorted.ring)+cap(r.others) > 4*minRingSize {
		t.rests[n/groupChunk][n%groupChunk] = nil
	}
	*t.at(n) = group{}
	t.free = append(t.free, n)
	t.keyed--
}
