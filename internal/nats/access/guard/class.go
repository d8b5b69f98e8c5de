// Package guard classifies reserved subjects, and matches allow and deny lists. Every way into a
// server asks it: clients, MQTT, the link, leaf nodes, routes and gateways. No other package keeps a
// list of reserved subjects.
//
// The package sees only the subject. broker.Account.Answerable also follows mappings and imports.
package guard

import "petiole/internal/base/subject"

// Class says what a server does with the messages on a subject.
type Class uint8

// The classes. A new one needs its row in hub/guard_test.go.
const (
	Ordinary      Class = iota
	API                 // $JS.API.> and $JS.DOMAIN.API.>
	Ack                 // $JS.ACK.>
	FlowControl         // $JS.FC.>
	Transfer            // $JS.SNAPSHOT.>: the chunks of a restore, and the acknowledgements of a backup
	JetStream           // the rest of $JS: advisories and the deliveries of copies
	JetStreamSync       // $JSC: requests and replies between servers
	Bucket              // $KV, $O and $OBJ
	SystemRequest       // $SYS.REQ.>
	SystemInbox         // $SYS._INBOX.> and $SYS._INBOX_.>: the reply subjects of servers
	System              // the rest of $SYS
	Raft                // $NRG
	MQTTStore           // the subjects of nats-server's streams for MQTT
	Loop                // $LDS.>, by which leaf nodes find loops
	GatewayReply        // _GR_.> and the older $GR.>
	LinkReply           // _PR_.>
	Response            // _R_.>
	Marker              // $JS.PUSH.>: subscriptions by which servers show their push consumers to the link

	// Classes is the number of classes.
	Classes
)

// The prefixes of the classes that servers build subjects in.
const (
	APIPrefix  = "$JS.API."
	AckPrefix  = "$JS.ACK."
	FlowPrefix = "$JS.FC."
	// MarkerPrefix begins the subject of a marker. Nothing is published to it.
	MarkerPrefix = "$JS.PUSH."
	// LoopPrefix begins the subject to which each server subscribes at its leaf nodes. A server that
	// gets its own subscription back has found a loop.
	LoopPrefix = "$LDS."
	// OwnHubPrefix, followed by an edge's server ID, is a subject to which that edge's hub subscribes. The
	// edge learns from it which of its remotes is that hub.
	OwnHubPrefix = LoopPrefix + "hub-of-"
	// UploadPrefix, followed by the hash of a subject filter, is a subject to which an edge subscribes at its
	// remotes if it passes those messages to its hub. Nothing is published to it.
	UploadPrefix = LoopPrefix + "upload-"
	// GatewayPrefix begins a reply subject that has crossed a gateway: _GR_.CLUSTER.NODE.X.
	GatewayPrefix = "_GR_."
	// LinkPrefix begins a reply subject that has crossed the link: _PR_.ID.TAG.X.
	LinkPrefix = "_PR_."
	// ResponsePrefix begins the reply subject of a request that has crossed a service import.
	ResponsePrefix = "_R_."

	// These begin the copies that nats-server's streams take of MQTT messages: of those at QoS 1 and 2,
	// and of retained ones. The message's own subject follows.
	MQTTQueuePrefix    = "$MQTT.msgs."
	MQTTRetainedPrefix = "$MQTT.rmsgs."
)

// Internal reports whether a subject begins with "$" or "_". Every reserved subject does, and so
// does an inbox.
func Internal[S subject.Chars](s S) bool { return subject.Internal(s) }

// Classify returns the class of a subject. A wildcard counts as an ordinary token. Classify does not
// look behind the prefix of a link or a gateway; see [Inner].
func Classify[S subject.Chars](s S) Class {
	if !Internal(s) {
		return Ordinary
	}
	first, rest := cut(s)
	second, rest := cut(rest)
	switch string(first) {
	case "$JS":
		third, _ := cut(rest)
		switch {
		case string(second) == "ACK" && len(rest) > 0:
			return Ack
		case string(second) == "FC" && len(rest) > 0:
			return FlowControl
		case string(second) == "API", string(third) == "API":
			return API
		case string(second) == "SNAPSHOT" && len(rest) > 0:
			return Transfer
		case string(second) == "PUSH" && len(rest) > 0:
			return Marker
		}
		return JetStream
	case "$JSC":
		return JetStreamSync
	case "$KV", "$O", "$OBJ":
		return Bucket
	case "$SYS":
		switch string(second) {
		case "REQ":
			return SystemRequest
		case "_INBOX", "_INBOX_":
			return SystemInbox
		}
		return System
	case "$NRG":
		return Raft
	case "$MQTT":
		switch string(second) {
		case "msgs", "rmsgs", "sess", "qos2", "out":
			return MQTTStore
		}
	}
	if len(first) == len(s) {
		return Ordinary
	}
	switch string(first) {
	case "$LDS":
		return Loop
	case "_GR_", "$GR":
		return GatewayReply
	case "_PR_":
		return LinkReply
	case "_R_":
		return Response
	}
	return Ordinary
}

// cut splits s at its first dot.
func cut[S subject.Chars](s S) (token, rest S) {
	for i := range len(s) {
		if s[i] == '.' {
			return s[:i], s[i+1:]
		}
	}
	return s, s[len(s):]
}

// IsRequest reports whether a server acts on a client's message of the class.
func (c Class) IsRequest() bool { return c == API || c == SystemRequest }

// ServerReply reports whether a server generates the subjects of the class as reply subjects. A
// response to one may reach a handler, so a client must not name one as its own reply subject.
func (c Class) ServerReply() bool {
	return c == Ack || c == FlowControl || c == Transfer || c == Response
}

// ServersOnly reports whether no client may publish to the class, whatever its permissions.
func (c Class) ServersOnly() bool { return c == Raft || c == GatewayReply || c == Marker }

// Subscribable reports whether a client or a leaf may subscribe to a subject of the class. The link
// trusts the subscriptions to markers.
func (c Class) Subscribable() bool { return c != Marker }

// Answerable reports whether a request with a reply subject of the class may cross to another server.
// The response returns with the rights of that connection, not with the requester's.
func (c Class) Answerable() bool {
	switch c {
	case API, Bucket, SystemRequest, SystemInbox, System, Raft, MQTTStore, Marker:
		return false
	default:
		return true
	}
}

// HoldsData reports whether streams store any message of the class, also one that is no request.
func (c Class) HoldsData() bool { return c == Bucket || c == MQTTStore }

// Controls reports whether the class controls a server or holds its data. MQTT clients do not reach
// such subjects.
func (c Class) Controls() bool {
	return !c.Answerable() || c == Ack || c == FlowControl || c == Transfer || c == JetStream || c == JetStreamSync
}

// Retainable reports whether a message on the subject may become a retained one. Replies may not:
// their permissions are checked on another subject than the one that would be stored, or not at all.
func Retainable[S subject.Chars](s S) bool {
	switch c := Classify(s); c {
	case GatewayReply, Response:
		return false
	case LinkReply:
		return !MadeByLink(s)
	default:
		return !c.Controls()
	}
}

// Filters of whole classes, for checks of patterns. Treat them as constants.
var (
	// JetStreamSpaces hold the requests and the traffic of JetStream.
	JetStreamSpaces = []string{"$JS.>", "$JSC.>", "$NRG.>"}
	// ServerSpaces are JetStreamSpaces and the system's subjects.
	ServerSpaces = []string{"$JS.>", "$JSC.>", "$NRG.>", "$SYS.>"}
	// OwnJetStream never crosses to a leaf node. Each side reaches the other's through its domain.
	OwnJetStream = []string{"$JS.API.>", "$KV.>", "$OBJ.>"}
	// OwnCluster never crosses to a leaf node of the system account.
	OwnCluster = []string{"$JSC.>", "$NRG.>"}
	// NeverLive lists how no live entry of the link may begin. These are prefixes, not tokens.
	NeverLive = []string{"$JS", "$KV", "$OBJ", "$SYS", "$NRG", "_"}
)
