package cluster

import (
	"context"

	"petiole/hub/cluster/multiraft"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// When a stream is recovered from a damaged replica, the other replicas supply the messages that it
// cannot read, even if they are damaged elsewhere. They keep their files until the new group has a
// leader. State machines hold only committed entries, so within one Raft group a sequence names the same
// message everywhere. A replica of another group may have given that sequence to another message.

type donationRequest struct {
	accounts.StreamID
	Group multiraft.ID
	Span  storage.Span
}

// donatedMessage has its subject as bytes, because JSON would change a string that is not UTF-8.
type donatedMessage struct {
	Seq                   uint64
	Time                  int64
	Subject, Header, Data []byte
}

// sharesHistory reports whether a replica's state machine is known to hold its group's entries. After
// a join it may still hold those of an earlier group.
func sharesHistory(st multiraft.Status) bool { return st.Last > 0 && !st.Diverged }

// donors returns a donor for each other replica of a stream that this node is recovering.
func (r *reconciler) donors(s *observation) (list []msgstore.Donor) {
	for _, other := range s.stream.Replicas {
		if s.copy.former != 0 && other.Node != s.me.Name && r.dir.contact(other.Node).trusted() {
			list = append(list, r.n.donor(other.Node, s.key, s.copy.former))
		}
	}
	return list
}

// donor asks a node for messages, until a request fails.
func (n *Node) donor(node string, k accounts.StreamID, id multiraft.ID) msgstore.Donor {
	failed := false
	return func(span storage.Span) (list []storage.Message) {
		if failed {
			return nil
		}
		ctx, cancel := ensureDeadline(n.ctx)
		defer cancel()
		resp, err := call[[]donatedMessage](ctx, n, node, donationService, donationRequest{k, id, span})
		if err != nil {
			failed = true
			n.log.Warn("a node does not supply the messages that are damaged here; the recovery continues without them", "stream", k.String(), "node", node, "err", err)
		}
		for _, m := range resp {
			list = append(list, storage.Message{Seq: m.Seq, Time: m.Time, Subject: string(m.Subject), Header: m.Header, Data: m.Data})
		}
		return list
	}
}

func (n *Node) serveDonation(_ context.Context, _ string, req donationRequest) (list []donatedMessage, _ error) {
	h := n.local.get(req.StreamID)
	if h.group == nil || h.id != req.Group || !sharesHistory(h.group.Status()) {
		return nil, multiraft.ErrNotFound
	}
	for _, m := range h.machine.Donate(req.Span) {
		list = append(list, donatedMessage{m.Seq, m.Time, []byte(m.Subject), m.Header, m.Data})
	}
	return list, nil
}
