package broker

import "petiole/internal/nats/access/guard"

// Handlers act on requests: they delete streams, replace accounts and close connections. A message
// is a request only if its sender chose the subject and has the permission to publish there. Most
// other messages go to a subject that another party chose: responses, deliveries, republished
// messages and traces.
//
// source.request holds that fact. It is false unless one of these sets it for the message:
//   - client.checkPublish, from the client's permissions;
//   - a service import, which passes a request on as a request;
//   - a response from another account, if the server chose its subject;
//   - a peer, a leaf or a handler that relays the message, which repeats what the first broker decided;
//   - NewPublisherFor, for code of this process.
//
// A known sender (see Publisher.sender) never makes a message a request.

// Origin says whether a message is a request that handlers may act on.
type Origin uint8

const (
	// FromServer marks any message that is not a request. That covers the server's deliveries,
	// responses, events and republished messages, and a client's response to a subject that another
	// client chose.
	FromServer Origin = iota
	// FromClient marks a message that a client published under its own permissions.
	FromClient
)

// Requests returns a handler that passes only requests to h, so m.Client is never nil there. It
// declines all other messages. Every handler that acts for a client is registered through it.
func Requests(h Handler) Handler {
	return func(m *Msg) {
		if m.Origin == FromClient {
			h(m)
		} else {
			m.Decline()
		}
	}
}

// requester returns the client that sent the current message, if handlers may act on the message
// (see [FromClient]). Otherwise it returns nil.
func (p *Publisher) requester() *ClientInfo {
	if !p.src.request {
		return nil
	}
	return p.sender()
}

// sender returns the client that sent the current message, or nil for the server.
func (p *Publisher) sender() *ClientInfo {
	if p.client != nil {
		return p.client.info.Load()
	}
	return p.src.sender
}

var ackPrefix = []byte(guard.AckPrefix)

// serverReply reports whether subj is a reply subject that a server generates: for a JetStream
// acknowledgement, for flow control, or for a response to another account. perms.mayUseReply keeps
// clients from using such a subject as their own reply subject.
func (s *Server) serverReply(subj []byte) bool {
	return guard.Classify(s.originalReply(subj)).ServerReply()
}

// mayUseReply reports whether a client may name this reply subject. The subjects of gateways,
// imported services and acknowledgements are reserved. A flow control subject needs the permission
// to publish there. A client may pass on a reply subject that came over a link.
func (p *perms) mayUseReply(reply []byte) bool {
	switch guard.Classify(reply) {
	case guard.FlowControl, guard.Transfer:
		return p.mayPublish(reply)
	case guard.LinkReply:
		inner := guard.Inner(reply)
		return inner[0] != '$' || p.mayUseReply(inner)
	case guard.GatewayReply, guard.Response, guard.Ack:
		return false
	default:
		return true
	}
}
