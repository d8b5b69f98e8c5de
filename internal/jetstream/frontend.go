package jetstream

import (
	"encoding/json"
	"strings"
	"sync/atomic"
	"unsafe"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/broker"
)

// frontend takes the clients' requests, acknowledgements and flow control, and routes them to the
// admin or to a stream's service.
type frontend struct {
	*resources
	streams   *streamSet
	admin     *admin
	stager    *stager
	answers   *requests.ResponseLimiter // limits how many multi-message responses each client has in progress
	apiSlots  chan struct{}             // a semaphore with one element for each API request that is waiting for a commit
	creations turns                     // orders the requests that create or update consumers
	ackCount  atomic.Uint32
	toHub     atomic.Pointer[importWrites] // see Engine.OnImportWrite
}

// subscribe registers the handlers of the JetStream subjects in an account.
func (f *frontend) subscribe(a *tenant.Account) []*broker.Subscription {
	var subs []*broker.Subscription
	for _, subject := range Subjects() {
		if sub, err := a.Handle(subject, broker.Requests(func(m *broker.Msg) { f.serve(a, m) })); err == nil { // no error is expected: the subjects are valid
			subs = append(subs, sub)
		}
	}
	return subs
}

// serve handles a request on one of the Subjects.
func (f *frontend) serve(a *tenant.Account, m *broker.Msg) {
	switch subject := view(m.Subject); {
	case consumer.ForeignAck(subject, a.Domain()):
		m.Decline()
	case !a.Enabled():
		RefuseDisabled(a, m)
	case strings.HasPrefix(subject, ackPrefix):
		f.onAck(a, m)
	case strings.HasPrefix(subject, flowPrefix):
		f.onFlow(a, m)
	default:
		f.onAPI(a, m)
	}
}

// RefuseDisabled responds to a request with the error that the client's account has no JetStream.
// If the account imports part of the JetStream API from another account, requests for the other
// parts get "no responders" instead.
func RefuseDisabled(a *tenant.Account, m *broker.Msg) {
	name, isAPI := strings.CutPrefix(string(m.Subject), apiPrefix)
	op, _, _, known := operations.Find(name)
	if !isAPI || !known || a.Asks(apiPrefix+">") {
		m.Decline()
		return
	}
	b, _ := json.Marshal(&api.Response{Type: op.Type, Error: api.ErrNotEnabledForAccount}) // cannot fail: only strings and numbers
	m.Respond(nil, b)
}

// ackBacklog is the number of unapplied log records at which clients that send acknowledgements
// must wait. Acknowledgement records are too small for the log's byte limit (MaxPending) to
// restrain them, and every publish would have to queue behind them.
const ackBacklog = 1024

// onAck handles an acknowledgement.
func (f *frontend) onAck(acc *tenant.Account, m *broker.Msg) {
	m.NoteWrite()
	if !f.ack(acc, m) {
		m.Decline()
	}
}

// awaitWrites lets a request on a single server see the earlier writes of its connection.
func (f *frontend) awaitWrites(m *broker.Msg, kinds broker.Writes) {
	if m.TakeWrites(kinds) && f.admin.cluster() == nil {
		f.awaitProposed()
	}
}

// throttle blocks a client that sends acknowledgements while too many log records are waiting to be
// applied; see ackBacklog.
func (f *frontend) throttle() {
	if f.ackCount.Add(1)%64 == 0 && f.order.Backlog() > ackBacklog {
		_ = f.order.Commit() // the error can be ignored: the log reports its failure to the engine itself
	}
}

// ack passes an acknowledgement to its consumer, and reports whether a consumer has accepted it.
func (f *frontend) ack(acc *tenant.Account, m *broker.Msg) bool {
	streamName, name, ref, ok := consumer.ParseAck(view(m.Subject))
	if !ok {
		return false
	}
	return f.ackConsumer(acc, streamName, name, ref, m) || f.deposed(acc, streamName) && f.reroute(acc, m)
}

func (f *frontend) ackConsumer(acc *tenant.Account, streamName, name string, ref consumer.AckRef, m *broker.Msg) bool {
	s, ok := f.streams.find(acc.Name(), streamName)
	if !ok {
		return false
	}
	if svc := s.serving(); svc != nil {
		defer f.throttle()
		return svc.Delivery.Ack(name, ref, m)
	}
	cfg, _ := s.consumerConfig(name) // this node is a follower; if it cannot reroute the acknowledgement it drops it, and the next leader redelivers the message
	return f.reroute(acc, m) || cfg != nil && cfg.AckPolicy != api.AckNone
}

// view returns b as a string without copying it. The string must not be used after b has changed.
func view(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// pull serves $JS.API.CONSUMER.MSG.NEXT.<stream>.<consumer>. It reports whether the consumer exists.
func (f *frontend) pull(acc *tenant.Account, rest string, m *broker.Msg) bool {
	streamName, name, _ := strings.Cut(rest, ".")
	return f.pullConsumer(acc, streamName, name, m) || f.deposed(acc, streamName) && f.reroute(acc, m)
}

func (f *frontend) pullConsumer(acc *tenant.Account, streamName, name string, m *broker.Msg) bool {
	s, ok := f.streams.find(acc.Name(), streamName)
	if !ok {
		return false
	}
	if svc := s.serving(); svc != nil {
		return svc.Delivery.Pull(name, m)
	}
	cfg, _ := s.consumerConfig(name)
	return f.reroute(acc, m) || cfg != nil
}

// onFlow handles a client's reply to flow control.
func (f *frontend) onFlow(acc *tenant.Account, m *broker.Msg) {
	streamName, name, ok := consumer.ParseFlow(view(m.Subject))
	if !ok {
		return
	}
	s, ok := f.streams.find(acc.Name(), streamName)
	if !ok {
		return
	}
	if svc := s.serving(); svc != nil {
		svc.Delivery.FlowReply(name, m)
	}
}
