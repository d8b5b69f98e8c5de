package multiraft

import "sync"

// replicaChecksum is a checksum over the set of this node's replicas. Every log record carries it,
// so Open notices when damage has destroyed all records of a replica.
type replicaChecksum struct {
	mu     sync.Mutex // ensures that records reach the log in the order in which their checksums were computed
	sum    uint32
	shares map[ID]uint32
}

// share returns a replica's contribution to the checksum.
func share(id ID, self ReplicaID) uint32 {
	const golden = 0x9e3779b97f4a7c15
	return uint32((uint64(id)*golden^uint64(self))*golden>>32) | 1
}

// set changes a group's contribution to the checksum, and returns the previous one. A group without
// a replica contributes 0.
func (c *replicaChecksum) set(id ID, share uint32) (former uint32) {
	former = c.shares[id]
	c.sum += share - former
	c.shares[id] = share
	if share == 0 {
		delete(c.shares, id)
	}
	return former
}

// count sets r.checksum and calls write. If r is a restart point, the checksum is updated first:
// r's replica is added to the set of replicas, or removed from it if r has the flag replicaRemoved.
// That update is undone if write fails.
func (c *replicaChecksum) count(r *record, write func() error) (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r.kind != kindRestartPoint {
		r.checksum = c.sum
		return write()
	}
	former := c.set(r.group, share(r.group, r.self))
	if r.restartPoint.flags&replicaRemoved != 0 {
		c.set(r.group, 0)
	}
	r.checksum = c.sum
	if err = write(); err != nil {
		c.set(r.group, former)
	}
	return err
}
