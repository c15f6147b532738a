package quorum

// About the memory of an idle replica with its Raft instance, of a block with its columns, and of a stream's state
// record.
const (
	replicaBytes     = 6 << 10
	blockBytes       = 400 + 5*blockLen
	stateRecordBytes = 160
)

// MemoryBytes estimates the memory of the node's replicas, without the queues that it leads. It does not wait for a
// busy replica, which may be waiting for the disk, but uses its last estimate.
func (n *Node) MemoryBytes() (sum int64) {
	for _, r := range n.allReplicas() {
		if r.mu.TryLock() {
			bytes := r.retained.bytes
			if s := r.state; s != nil {
				bytes += blockBytes*len(s.blocks) + stateRecordBytes*len(s.streamState)
			}
			r.mu.Unlock()
			r.memoryBytes.Store(int64(bytes))
		}
		sum += replicaBytes + r.memoryBytes.Load()
	}
	return sum
}
