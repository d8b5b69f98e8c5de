package leafnode

import (
	"encoding/json"
	"fmt"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

// This file processes what the peer sends after the handshake.

const (
	// maxSubs bounds the subscriptions that one peer has in the broker.
	maxSubs = 1 << 20
	// maxWeight bounds the members that one peer has in a queue group.
	maxWeight = 1 << 16
	// freeChanges is the number of changed subscriptions after which the peer waits for other nodes
	// to learn of them.
	freeChanges = 256
)

// inbound is the state of the read loop.
type inbound struct {
	// subs holds the peer's subscriptions. Only the read loop changes it, under the connection's mu.
	subs     map[broker.Interest]*broker.LeafSubscription
	variants variants
	changes  int
	maxSubs  int // the configured limit for subs; 0 is none
	maxLine  int // max_control_line
	payload  int // the login's limit for one message; 0 is none

	batch  *broker.LeafBatch
	msg    broker.LeafMsg
	groups []string
	chain  chain
}

func (c *conn) readLoop() error {
	for {
		c.busy.Store(true)
		err := c.process()
		c.mu.Lock()
		c.pings = 0
		c.mu.Unlock()
		c.busy.Store(false)
		if err == nil {
			err = c.in.fill()
		}
		if err != nil {
			return err
		}
	}
}

// process handles the operations that have arrived.
func (c *conn) process() error {
	c.loadLimits()
	c.inbound.batch = c.leaf.Batch()
	defer c.inbound.batch.Flush()
	for c.ctx.Err() == nil {
		ev, err := c.in.parse()
		if ev == nil {
			return err
		}
		switch ev.Op {
		case wire.OpPub:
			err = c.onMessage(ev)
		case wire.OpSub, wire.OpUnsub:
			err = c.onInterest(ev)
		case wire.OpPing:
			c.send([]byte("PONG\r\n"))
		case wire.OpPong:
			c.onPong()
		case wire.OpInfo:
			var doc info
			if json.Unmarshal(ev.Arg, &doc) != nil {
				err = wire.ErrParser
			} else if c.discovered != nil {
				c.discovered(doc.URLs)
			}
		case wire.OpErr:
			err = c.onError(newPeerError(ev.Arg))
		case wire.OpConnect:
			err = wire.ErrProtocol
		}
		if err != nil {
			return err
		}
	}
	return c.ctx.Err()
}

// onError handles -ERR. The result closes the connection.
func (c *conn) onError(told peerError) error {
	switch string(told) {
	case wire.ErrMaxSubs.Error():
		c.s.overSubs.report(c.about.Name)
		if c.mayWarn(&c.lastWarn) {
			c.log.Warn("the peer of a leaf-node connection refuses further subscriptions, so they miss its messages; raise max_subscriptions there")
		}
		return nil
	case wire.ErrMaxPayload.Error():
		c.onPayloadViolation()
	}
	return told
}

// loadLimits applies the current limits of the server, the account and the login.
func (c *conn) loadLimits() {
	set := c.s.broker.Settings()
	_, own := c.s.broker.Lookup(c.about.Account)
	c.in.limits.Payload, c.inbound.maxLine, c.inbound.maxSubs = set.MaxPayload+headerRoom, set.MaxControlLine, 0
	if c.login != nil {
		adm := c.login.admitted.Load()
		c.inbound.payload = adm.MaxPayload
		for _, most := range [...]int{set.MaxSubs, own.MaxSubs, adm.MaxSubs} {
			if most != 0 && (c.inbound.maxSubs == 0 || most < c.inbound.maxSubs) {
				c.inbound.maxSubs = most
			}
		}
	}
}

// onInterest handles LS+ and LS-.
func (c *conn) onInterest(ev *wire.LeafEvent) error {
	in := c.interestHere(string(ev.Subject), string(ev.Queue))
	switch subj := in.Subject; {
	case isShortAck(subj):
		c.setTwin(ev.Subject, ev.Op == wire.OpSub)
		return nil
	case ev.Op == wire.OpUnsub:
		return c.setMembers(in, 0)
	case subj == guard.OwnHubPrefix+c.s.broker.ID():
		c.onOwnHub()
		return nil
	case subj == c.loop:
		return &refusal{fmt.Sprintf("%s for leafnode account=%q", textLoop, c.about.Account), errLoop}
	case len(subj)+len(in.Queue) > c.inbound.maxLine: // a client could not subscribe to it either
		if c.mayWarn(&c.lastWarn) {
			c.log.Warn("subscription of a leaf node ignored", "subject", subj[:min(len(subj), 256)], "reason", "it exceeds max_control_line")
		}
		return nil
	case hasPrefix(subj, guard.UploadPrefix):
		defer c.checkUploads()
	case hasPrefix(subj, guard.LoopPrefix):
	case !subject.Valid(subj), guard.Classify(subj) == guard.GatewayReply:
		return nil // replies.go routes the replies of gateways
	case c.rights.send.PermitsSome(subj, in.Queue):
	case c.enforces() && !subject.HasWildcard(subj) && !c.rights.user.Subscribe.PermitsSome(subj, ""):
		return &refusal{text: fmt.Sprintf("%s for Subscription to %.256q", textViolation, subj)}
	default:
		return nil
	}
	if c.inbound.exceeds(in) { // the connection stays, or one client could cut off its whole site
		c.s.overSubs.report(c.about.Name)
		if c.mayWarn(&c.lastWarn) {
			c.log.Warn("subscription of a leaf node ignored", "subject", in.Subject[:min(len(in.Subject), 256)], "reason", "the leaf node has reached max_subscriptions")
		}
		c.send(farewell(wire.ErrMaxSubs))
		return nil
	}
	return c.setMembers(in, min(ev.Weight, maxWeight))
}

// enforces reports whether the connection is closed if the peer exceeds its permissions.
func (c *conn) enforces() bool { return c.rights.user != nil && !c.about.Spoke }

// setMembers gives the peer n receivers for an interest.
func (c *conn) setMembers(in broker.Interest, n int) error {
	state := &c.inbound
	sub := state.subs[in]
	switch {
	case sub == nil && n <= 0:
		return nil
	case n <= 0:
		sub.Close()
		c.domain.subscribed(in.Subject, -1)
		c.mu.Lock()
		delete(state.subs, in)
		c.mu.Unlock()
		state.countVariant(in, -1)
	case sub != nil:
		sub.SetWeight(n)
	case len(state.subs) >= maxSubs:
		return errTooManySubs
	default:
		c.domain.subscribed(in.Subject, 1)
		// The broker refuses nats-server's own queue group, which no message of this server is for.
		sub, _ = c.leaf.SubscribeInterest(in)
		if sub == nil {
			c.domain.subscribed(in.Subject, -1)
			return nil
		}
		sub.SetWeight(n)
		state.countVariant(in, 1)
		c.mu.Lock()
		state.subs[in] = sub
		c.mu.Unlock()
	}
	state.changes++
	if state.changes >= freeChanges {
		state.changes = 0
		c.leaf.AwaitInterest()
	}
	return nil
}

// Reasons for which targetHere finds no subject.
const (
	refusedForeignAck  = "the acknowledgement may be for a consumer of the same name at another server; if it was for this one, the message is delivered again"
	refusedTwoGateways = "the subject has the prefixes of two gateways"
)

// onMessage handles LMSG and HMSG.
func (c *conn) onMessage(ev *wire.LeafEvent) error {
	size := len(ev.Header) + len(ev.Data)
	c.counters.inMsgs.Add(1)
	c.counters.inBytes.Add(uint64(size))
	if most := c.inbound.payload; most != 0 && size > max(most, 0) {
		return wire.ErrMaxPayload
	}
	target, plain := c.targetHere(ev.Subject)
	if target == nil && hasPrefix(plain, ackPrefix) {
		c.dropInbound(causeForeignAck, ev.Subject, refusedForeignAck)
		return nil
	} else if target == nil {
		c.dropInbound(causeReserved, ev.Subject, refusedTwoGateways)
		return nil
	}
	if ok, err := c.admits(plain); !ok {
		c.dropInbound(causeDenied, ev.Subject, refusedDenied)
		return err
	}
	if hasPrefix(plain, guard.OwnHubPrefix) && !c.passesOn(string(plain)) {
		c.onSample(ev.Data)
		return nil
	}
	state := &c.inbound
	state.groups = state.groups[:0]
	request, exported := true, false
	for _, group := range ev.Groups {
		switch {
		case c.origins && string(group) == notRequest:
			request = false
		case c.origins && hasPrefix(group, exportedGroup):
			exported = exported || c.onExportMark(string(group[len(exportedGroup):]), target)
		case c.origins && hasPrefix(group, escapedGroup):
			state.groups = append(state.groups, string(group[len(escapedGroup):]))
		default:
			state.groups = append(state.groups, string(group))
		}
	}
	reply, shown := c.replyHere(ev.Reply)
	if len(reply) > 0 && !c.account.Answerable(reply) {
		c.dropInbound(causeReserved, ev.Subject, refusedReply)
		return nil
	}
	m := &state.msg
	*m = broker.LeafMsg{Subject: target, Reply: reply, Header: ev.Header, Data: ev.Data, Groups: state.groups, Request: request, Exported: exported}
	if len(shown) > 0 { // the consumer's owner chose the subjects of a delivery, so no handler may act on them
		m.To, m.Subject, m.Request = target, shown, false
	}
	c.onVerdict(state.batch.Publish(m), ev.Subject)
	return nil
}

// admits reports whether the peer may publish to subj. The error closes the connection.
func (c *conn) admits(subj []byte) (bool, error) {
	r, responds := c.rights.receive, c.responses.permission != nil
	if hasPrefix(subj, responsePrefix) {
		return true, nil
	}
	permitted := r.Permits(subj, "") && r.PermitsOriginal(subj, "")
	if guard.MadeByLink(subj) { // as for a client, the original reply subject can permit and deny the message
		inner := guard.Inner(subj)
		permitted = (r.Permits(inner, "") || permitted && !guard.Matches(r.Deny, inner, "")) && r.PermitsOriginal(inner, "")
	}
	if permitted && (!responds || len(r.Allow) > 0) {
		return true, nil
	}
	if responds {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.responses.take(subj), nil // the peer cannot know which responses are still permitted
	}
	if c.enforces() && !hasPrefix(subj, ackPrefix) && !c.rights.user.Publish.Permits(subj, "") {
		return false, &refusal{text: fmt.Sprintf("%s for Publish to %.256q", textViolation, subj)}
	}
	return false, nil
}

// maxResponses bounds each of the two maps of responses.
const maxResponses = 32 << 10

// responses holds the reply subjects that a peer with allow_responses may publish to. The
// connection's mu guards the maps.
type responses struct {
	permission   *broker.ResponsePermission
	newer, older map[string]response
}

type response struct {
	left    int       // negative is unlimited
	expires time.Time // zero is never
}

func (r *responses) expect(reply []byte) {
	p := r.permission
	if p == nil {
		return
	}
	if r.newer == nil || len(r.newer) >= maxResponses {
		r.newer, r.older = map[string]response{}, r.newer
	}
	e := response{left: p.Max}
	if e.left == 0 {
		e.left = 1
	}
	if p.Expires == 0 {
		e.expires = time.Now().Add(2 * time.Minute)
	} else if p.Expires > 0 {
		e.expires = time.Now().Add(p.Expires)
	}
	r.newer[string(withoutGateway(reply))] = e
}

// take reports whether a response on subj is permitted, and counts it.
func (r *responses) take(subj []byte) bool {
	for _, generation := range [...]map[string]response{r.newer, r.older} {
		if e, ok := generation[string(subj)]; ok {
			e.left--
			generation[string(subj)] = e
			if e.left == 0 {
				delete(generation, string(subj))
			}
			return e.expires.IsZero() || time.Now().Before(e.expires)
		}
	}
	return false
}
