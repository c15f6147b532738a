package cluster

// ReplicaMemory estimates the memory of a node's replicas in bytes. n may be nil.
func ReplicaMemory(n *Node) int64 {
	if n == nil || n.replicas == nil {
		return 0
	}
	return n.replicas.MemoryBytes()
}
