package broker

import (
	"slices"
	"strings"

	"petiole/internal/nats/access/accounts"
)

// This file carries confirmations over routes. The publisher's node joins the confirmation on behalf of each
// stream that another node leads, and lists these parts in the message's note. The other node lets
// only the listed streams store the message, and answers for each.

// ConfirmationPeer is a peer that answers for parts of confirmations.
type ConfirmationPeer interface {
	Peer
	// Track returns the name of this server, and the number under which the peer must answer for part.
	// It settles part when the answer arrives or can no longer arrive. It must not block.
	Track(part *Part) (origin string, number uint64)
}

// ConfirmationAnswerer sends the answer for a part to the server that tracks it. lack is nil if the stream
// has the message, or does not capture it. A ConfirmationAnswerer must not block.
type ConfirmationAnswerer func(origin string, number uint64, lack *Lack)

// AnswerConfirmations sets how this server answers the confirmations of other nodes.
func (s *Server) AnswerConfirmations(answer ConfirmationAnswerer) {
	s.answerConfirmation.Store(&answer)
}

// confirmationNote is what another node needs to know about a message's confirmation.
type confirmationNote struct {
	Parts       []remotePart `json:"parts,omitempty"`
	StreamsOnly bool         `json:"streams_only,omitempty"`
	Producer    []byte       `json:"producer,omitempty"` // not a string, because JSON would replace invalid UTF-8
	Sequences   [4]uint64    `json:"sequences,omitzero"` // the other fields of Producer
}

// remotePart is a stream for which another node must answer.
type remotePart struct {
	Stream string   `json:"stream"`
	Queue  bool     `json:"queue,omitempty"`
	Origin string   `json:"origin"`
	Number uint64   `json:"number"`
	Taken  []string `json:"taken,omitempty"` // see Confirmation.taken
	Copy   int      `json:"copy,omitempty"`  // see Confirmation.joinAs
}

// joinFor joins r on behalf of a stream that the peer leads. It reports whether that stream is to get
// the current message.
func (p *Publisher) joinFor(peer ConfirmationPeer, r *Confirmation, t target) bool {
	part, store := r.joinAs(t, p.subj)
	if store {
		origin, number := peer.Track(part)
		c := p.copyFor(peer)
		c.parts = append(c.parts, remotePart{t.stream.Name, t.subject == "", origin, number, r.takenIn(p.acc), part.copy})
	}
	return store
}

// joinConfirmation reports whether the peer is to get the current message, which has a confirmation, for s.
func (s *PeerSubscription) joinConfirmation(p *Publisher) bool {
	if s.gateway != nil {
		return !slices.Contains(p.src.confirmation.assigned, accounts.StreamID{Account: p.acc.name, Name: s.group})
	}
	peer, answers := s.peer.(ConfirmationPeer)
	if !answers || s.key == "" || strings.Contains(s.key, ".") { // a key with a dot is a domain's, not a stream's
		return true
	}
	return p.joinFor(peer, p.src.confirmation, target{accounts.StreamID{Account: p.acc.name, Name: s.key}, string(p.subj)})
}

// formerQueue reports whether s is the queue's member in a queue group, at a node that will not answer
// for the queue. A former leader's subscriptions may outlive it, and must not take the group's copy of
// the current message, which has a confirmation.
func (s *PeerSubscription) formerQueue(p *Publisher) bool {
	if s.gateway != nil || s.group == "" || !isQueueTerm(s.setTerm) || p.src.confirmation.followsGroup() {
		return false
	}
	return !slices.ContainsFunc(p.copies, func(c peerCopy) bool {
		return c.peer == s.peer && slices.ContainsFunc(c.parts, func(part remotePart) bool { return part.Queue })
	})
}

// followsGroup reports whether the message has come over a route. This node then passes it on only
// because a queue group or a leader has moved.
func (r *Confirmation) followsGroup() bool { return r.relayed && !r.entered }

// noteFor returns the note for a peer that must answer for parts. A peer without parts needs a note
// too: if it has just become a queue's leader, it must leave the message to the next attempt.
func (r *Confirmation) noteFor(parts []remotePart) *confirmationNote {
	if r.followsGroup() && len(parts) == 0 {
		return nil // the message only follows the members of a queue group
	}
	n := &confirmationNote{Parts: parts, StreamsOnly: r.streamsOnly()}
	if p := r.Producer; len(parts) > 0 {
		n.Producer, n.Sequences = []byte(p.Name), [...]uint64{p.Epoch, p.Seq, p.FloorEpoch, p.FloorSeq}
	}
	return n
}

// open returns the confirmation for one call of [Publisher.Relay], and the function that seals it. A
// route relays a message once for its subscribers and the queue, and once more for each other stream.
func (n *confirmationNote) open(a *Account, m *Forwarded) (r *Confirmation, seal func()) {
	due := slices.DeleteFunc(n.Parts, func(part remotePart) bool {
		return part.Queue && m.Moves > 0 || !part.Queue && !slices.Contains(m.Groups, AnyLeader+part.Stream)
	})
	seq := n.Sequences
	r = &Confirmation{relayed: true, StreamsOnly: n.StreamsOnly, Producer: Producer{string(n.Producer), seq[0], seq[1], seq[2], seq[3]}}
	for _, part := range due {
		r.Only = append(r.Only, Lack{Stream: accounts.StreamID{Account: a.name, Name: part.Stream}})
		r.copies = append(r.copies, streamCopy{stream: accounts.StreamID{Account: a.name, Name: part.Stream}, number: part.Copy})
		if part.Queue {
			r.queue, r.taken = part.Stream, part.Taken
		}
	}
	answer := m.Answer
	r.entered = answer != nil
	if !r.entered {
		if overRoute := a.srv.answerConfirmation.Load(); overRoute != nil {
			answer = *overRoute
		}
	}
	r.Done = func(lacks []Lack) {
		for _, part := range due {
			var lack *Lack
			if i := slices.IndexFunc(lacks, func(l Lack) bool { return l.Stream.Name == part.Stream }); i >= 0 {
				lack = &lacks[i]
			}
			if answer != nil {
				answer(part.Origin, part.Number, lack)
			}
		}
	}
	queue := a.queue.Load()
	return r, func() {
		for _, part := range due {
			if !part.Queue || !queue.hasSeen(a, r) {
				r.expect(target{stream: accounts.StreamID{Account: a.name, Name: part.Stream}}, reasonNotServing)
			}
		}
		r.seal()
	}
}

// NewPart returns the only part of a new confirmation, for a message that reaches its stream without the
// broker. done is like [Confirmation.Done].
func NewPart(producer Producer, done func(lacks []Lack)) *Part {
	r := &Confirmation{Producer: producer, Done: done}
	part, _ := r.join(target{})
	r.seal()
	return part
}
