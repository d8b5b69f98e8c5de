package storage

// Proposer submits commands to the log that orders them. Locally it is a thin layer over the
// write-ahead log; in a cluster it is the consensus protocol. Every accepted record reaches the
// group's Apply, durable and in order, unless the storage fails permanently. Nothing is
// acknowledged after such a failure.
type Proposer interface {
	// Propose submits one record, the concatenation of parts, which it copies before it returns.
	// Apply receives the tag with the record, but only on this node and not during replay. Propose
	// does not start a commit; see Kick.
	Propose(g GroupID, tag any, parts ...[]byte) error
	// ProposeUrgent is like Propose, but may use the log's reserve when the disk is full. It is for
	// records that must get through, such as those that free space.
	ProposeUrgent(g GroupID, tag any, parts ...[]byte) error
	// ProposeLazy submits a record that needs no Kick: the next commit includes it, or it is
	// committed after a bounded delay. ProposeLazy never blocks, so it may be called under locks
	// that Apply takes. The tag may be nil.
	ProposeLazy(g GroupID, tag any, parts ...[]byte) error
	// Kick starts committing the submitted records. Call it once after submitting all available
	// records. It is cheap if a commit is in progress.
	Kick()
}
