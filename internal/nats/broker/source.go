package broker

// message is a message being routed. A publisher holds it from Publisher.begin to Publisher.end,
// and replaces it as a whole, so nothing carries over to the next message.
type message struct {
	src              provenance
	to               []byte // the subject that routes the message
	subj             []byte // the subject that receivers see; it differs from the routing subject for messages sent with Publisher.Deliver
	reply, hdr, data []byte
}

// provenance says where a message came from, and so what it may do. The zero value describes a message
// that this server created.
type provenance struct {
	// sender is the client that sent the message. It is nil if the server created the message, and
	// if the Publisher belongs to the sending client.
	sender       *ClientInfo
	trace        *Trace        // nil unless the message is traced
	confirmation *Confirmation // nil unless the publisher waits for the streams
	stored       *Stored       // see Publisher.storedFrom

	via        via
	request    bool  // handlers may act on the message; see origin.go
	status     bool  // the message is a status, such as "no responders", that the server sends to the publishing client
	sole       bool  // this server is the request's only receiver; see Forwarded.Sole
	foreign    bool  // see Forwarded.MarkForeign
	elsewhere  bool  // the peer has marked the message with elsewhereMark
	groupsOnly bool  // see LeafMsg.GroupsOnly
	renamed    bool  // the stream import that has brought the message renames subjects
	will       bool  // the server publishes a client's will, which is a write of that client
	retained   bool  // the will has passed Account.RetainWill
	hops       uint8 // how often handlers have forwarded the message; see Msg.Hops
	moves      uint8 // how often the message was passed on to another server to find a queue group's members; see Forwarded.Moves
	// noBackpressure is set when a stream import or a response brought the message into this account.
	// Its publisher then does not wait for slow subscribers here.
	noBackpressure bool
	hideInTrace    bool // the trace must not list the receivers in this account
}

// retainedElsewhere reports whether the message was published in another account or cluster. Only that one
// retains it.
func (s *provenance) retainedElsewhere() bool {
	return s.elsewhere || s.via != viaPublish && s.via != viaRoute && s.via != viaRouteMoved
}

// via is the way by which a message entered its current account on this node. It limits where the
// message may go next, which prevents loops.
type via uint8

const (
	viaPublish       via = iota // a client, a handler or the server published it here
	viaStreamImport             // from an account that exports a stream
	viaServiceImport            // from an account that imports a service
	viaResponse                 // from an account that exports a service
	viaGateway                  // from another cluster
	viaRoute                    // from another node of this cluster
	viaRouteMoved               // like viaRoute, but the message is for a queue group whose members have left this node
)

// fromPeer reports whether another server sent the message.
func (v via) fromPeer() bool { return v >= viaGateway }

// reachesPeer reports whether the message may be forwarded to the peer of s.
func (v via) reachesPeer(s *PeerSubscription) bool {
	return !v.fromPeer() || v != viaRoute && s.gateway == nil
}

// passes reports whether a message that arrived this way may cross the import x. Only the node
// where a message was published applies imports. A message may cross several imports in a row only
// if all are service imports.
func (v via) passes(x *importRoute) bool {
	return !x.closed.Load() && (v == viaPublish || x.Service && (v == viaServiceImport || v == viaResponse))
}
