package live

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"petiole/internal/nats/broker"
	"petiole/sync/live/absent"
	"petiole/sync/live/lanes"
	"petiole/sync/live/retained"
	"petiole/sync/live/traffic"
)

// An edge that moves to another node finds its hold at the old one. The new node fetches it before the
// link starts. While both nodes subscribe, they do so as members of one group, so each message goes to
// exactly one of them; see [broker.Leaf.SubscribeStandIn]:
//
//  1. The old node replaces its plain subscriptions by stand-ins, and lists them.
//  2. The new node subscribes with stand-ins too.
//  3. The old node unsubscribes, and returns its messages.
//  4. The new node subscribes as usual.
//
// After each step, a node waits for the messages that the others have routed by the earlier subscriptions.
// If it cannot be sure that they have come, the edge's counts show "at least".

// RelayService is the name under which each node must serve [Hub.ServeRelay].
const RelayService = "live.relay"

const (
	relayTimeout = holdTime - time.Second // for all steps together
	settleTime   = relayTimeout * 2 / 3   // for the other nodes' messages after one step
	briefSettle  = relayTimeout / 18      // the same, once the counts are in doubt
	relayPage    = 256 << 10              // bytes of messages in one response, unless one message is larger
)

// Nodes connects a hub's node to the other nodes of its cluster.
type Nodes interface {
	absent.Nodes
	// Call calls a service on another node.
	Call(ctx context.Context, node, service string, request []byte) ([]byte, error)
	// SkipEarlier keeps from a new leaf the messages that the other nodes have sent so far.
	SkipEarlier(*broker.Leaf)
}

type relayRequest struct {
	Account string    `json:"account,omitempty"`
	Device  string    `json:"device"`
	Earlier *arrivals `json:"earlier,omitempty"` // what the edge has got from the old node
	Fetch   bool      `json:"fetch,omitempty"`   // step 3; the new node repeats it until it gets no message
	Unsure  bool      `json:"unsure,omitempty"`  // an earlier step may have missed a message
	Owed    bool      `json:"owed,omitempty"`    // instead of these steps; see Hub.fetchOwed

	Renewed []string `json:"renewed,omitempty"` // instead of these steps; see Hub.shareRenewals

	absent.Shared // instead of all other fields
}

type relayResponse struct {
	Subscriptions []broker.LeafInterest `json:"subscriptions,omitempty"`
	Messages      []*broker.LeafMsg     `json:"messages,omitempty"`
	Unsure        bool                  `json:"unsure,omitempty"`  // as in the request, including this step
	Dropped       []drops               `json:"dropped,omitempty"` // in the last response; see past.unreported
	Objects       lanes.LostObjects     `json:"objects,omitempty"` // in the last response; see past.brokenObjects
}

var errNoHold = errors.New("this node holds nothing for the edge")

// ServeRelay answers the node that an edge has moved to.
func (h *Hub) ServeRelay(ctx context.Context, request []byte) ([]byte, error) {
	var req relayRequest
	if err := json.Unmarshal(request, &req); err != nil {
		return nil, err
	}
	d := traffic.Device{Account: req.Account, Key: req.Device}
	if len(req.Records) > 0 || req.RecordsFor != "" {
		h.absent.Take(req.Shared)
		return nil, nil
	}
	if len(req.Renewed) > 0 {
		retained.TakeRenewals(h.o.Broker.Account().Named(req.Account), req.Renewed)
		return nil, nil
	}
	if req.Owed {
		return json.Marshal(h.takeOwed(d, req.Earlier))
	}
	held := h.holdOf(ctx, d)
	if held == nil || h.o.Nodes == nil {
		return nil, errNoHold
	}
	leaf := held.port.leaf
	held.mu.Lock()
	taken, subs := held.next != nil, held.subs
	held.ending = held.ending || !taken
	held.mu.Unlock()
	if taken {
		return nil, errNoHold
	}
	resp := relayResponse{Unsure: req.Unsure}
	if !req.Fetch {
		for _, sub := range subs {
			in := sub.Interest()
			resp.Subscriptions = append(resp.Subscriptions, in)
			if in.Plain() {
				_, _ = leaf.SubscribeStandIn(in.Subject, d.Key) // it fails only if the hold has ended, and ends with the leaf
			}
		}
		h.settle(ctx, &resp.Unsure)
		for _, sub := range subs {
			if sub.Interest().Plain() {
				sub.Retire()
			}
		}
		return json.Marshal(resp)
	}
	leaf.Close() // the broker passes messages that are still on their way on to the new node
	resp.Messages = held.page()
	if len(resp.Messages) == 0 {
		h.settle(ctx, &resp.Unsure) // also lets running publishers add theirs
		resp.Messages = held.page()
	}
	if len(resp.Messages) == 0 {
		held.end()
		p := h.takePast(d)
		resp.Dropped, resp.Objects = p.unreported(), p.brokenObjects(req.Earlier)
		p.settle(req.Earlier, func(pastFlow, uint64, bool) {})
	}
	return json.Marshal(resp)
}

// page removes and returns the messages for one response.
func (h *hold) page() (list []*broker.LeafMsg) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for size := 0; size < relayPage && h.queue.Len() > 0; {
		m := h.queue.Pop()
		list, size = append(list, m.Msg), size+m.Size()
	}
	return list
}

// settle waits for the other nodes' messages, and sets unsure if some may still come. After that it
// waits only briefly, so that the remaining steps have time.
func (h *Hub) settle(ctx context.Context, unsure *bool) {
	wait := settleTime
	if *unsure {
		wait = briefSettle
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	if h.o.Nodes.SettleMessages(ctx) != nil {
		*unsure = true
	}
}

// fetchHold moves the edge's hold from another node to this one. It returns nil if there is none.
func (h *Hub) fetchHold(l *Link, start *notice, account *broker.Account, o broker.LeafOptions) *hold {
	node := start.HeldAt
	if h.o.Nodes == nil || node == "" || node == h.o.Nodes.Name() {
		return nil
	}
	ctx, cancel := context.WithTimeout(l.s.Context(), relayTimeout)
	defer cancel()
	d, unsure := deviceOf(l.id), false
	defer func() {
		if unsure {
			l.unsure.Store(true)
			l.tally.Doubt(1)
		}
	}()
	call := func(fetch bool) (resp relayResponse, err error) {
		data, _ := json.Marshal(relayRequest{Account: d.Account, Device: d.Key, Earlier: start.Earlier, Fetch: fetch, Unsure: unsure}) // cannot fail: only strings and numbers
		if data, err = h.o.Nodes.Call(ctx, node, RelayService, data); err == nil {
			err = json.Unmarshal(data, &resp)
		}
		unsure = unsure || resp.Unsure || err != nil
		return resp, err
	}
	list, err := call(false)
	if err != nil {
		return nil
	}
	held := newHold(nil, l.memory, &h.total, h.holdEnded(d))
	held.port = newPort(l, account, o, held)
	leaf := held.port.leaf
	for _, in := range list.Subscriptions { // subscribing cannot fail, because the other node could
		switch {
		case in.Plain():
			_, _ = leaf.SubscribeStandIn(in.Subject, d.Key)
		case in.Leader != "":
			_, _ = leaf.SubscribeLeader(in.Subject, in.Leader, in.Term+1)
		default:
			_, _ = leaf.SubscribeInterest(in.Member())
		}
	}
	h.settle(ctx, &unsure)
	var earlier []lanes.Item
	for {
		page, err := call(true)
		if err != nil || len(page.Messages) == 0 {
			l.work.Lock()
			l.takeOver(page.Dropped...)
			l.lanes.RefuseObjects(page.Objects)
			l.work.Unlock()
			break
		}
		for _, m := range page.Messages {
			earlier = append(earlier, lanes.Item{Msg: m.Keep()})
		}
	}
	h.settle(ctx, &unsure) // a message that the old node has got, or has passed on, must not meet a plain subscription here
	for _, in := range list.Subscriptions {
		if in.Plain() {
			_, _ = leaf.SubscribeInterest(in.Member())
		}
	}
	held.mu.Lock()
	for held.queue.Len() > 0 {
		earlier = append(earlier, held.queue.Pop())
	}
	for _, m := range earlier {
		held.push(m)
	}
	held.mu.Unlock()
	held.park()
	return held
}

// shareTimeout limits one call of [Hub.share].
const shareTimeout = 10 * time.Second

// share sends another node a request whose response is empty.
func (h *Hub) share(node string, req relayRequest) error {
	data, _ := json.Marshal(req) // cannot fail: only strings, numbers and the present time
	ctx, cancel := context.WithTimeout(context.Background(), shareTimeout)
	defer cancel()
	_, err := h.o.Nodes.Call(ctx, node, RelayService, data)
	return err
}
