package jetstream

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/broker"
	"petiole/storage"
)

// APILevel is the JetStream API level of this server.
const APILevel = api.ServerLevel

// maxInflight limits how many API requests may wait at the same time for their commands to be
// committed.
const maxInflight = 256

// request is one JetStream API request.
type request struct {
	front   *frontend
	acc     *tenant.Account // the account of the requesting client
	op      string          // such as "STREAM.CREATE"
	args    []string        // the subject's tokens after the operation
	reply   []byte
	header  []byte
	data    []byte
	msg     *broker.Msg    // the request's message; nil if the request is served outside the client's read loop
	to      *pacedResponse // where the response goes if it consists of many messages; otherwise nil
	client  *broker.ClientInfo
	subject string // the subject as the client sent it
	hops    uint8
	applied bool // the request has had an effect and must not be retried
	absent  bool // the cluster has no such stream, even if this node still has its data
	// answered, if not nil, is called after the response has been sent.
	answered func()
	// responseHeader is the header block of a successful response; it may be nil.
	responseHeader []byte
}

// handler serves a request and returns the response document.
type handler = func(*request) (any, error)

// inline declares an API operation that runs on the client's read loop. An operation that may wait
// for a commit is declared with the function logged instead.
func inline(typ string, args int, h handler) requests.Operation[handler] {
	return requests.Operation[handler]{Type: typ, Args: args, Inline: true, Serve: h}
}

func logged(typ string, args int, h handler) requests.Operation[handler] {
	return requests.Operation[handler]{Type: typ, Args: args, Serve: h}
}

// operations maps each supported request to its handler.
var operations = requests.Operations[handler]{
	"INFO":                     inline(api.TypeAccountInfo, 0, (*request).accountInfo),
	"STREAM.CREATE":            logged(api.TypeStreamCreate, 1, (*request).streamCreate),
	"STREAM.UPDATE":            logged(api.TypeStreamUpdate, 1, (*request).streamUpdate),
	"STREAM.INFO":              inline(api.TypeStreamInfo, 1, (*request).streamInfo),
	"STREAM.NAMES":             inline(api.TypeStreamNames, 0, (*request).streamNames),
	"STREAM.LIST":              inline(api.TypeStreamList, 0, (*request).streamList),
	"STREAM.DELETE":            logged(api.TypeStreamDelete, 1, (*request).streamDelete),
	"STREAM.PURGE":             logged(api.TypeStreamPurge, 1, (*request).streamPurge),
	"STREAM.MSG.GET":           inline(api.TypeMsgGet, 1, (*request).msgGet),
	"STREAM.MSG.DELETE":        logged(api.TypeMsgDelete, 1, (*request).msgDelete),
	"STREAM.SNAPSHOT":          logged(api.TypeStreamSnapshot, 1, (*request).streamSnapshot),
	"STREAM.RESTORE":           logged(api.TypeStreamRestore, 1, (*request).streamRestore),
	"STREAM.CANCEL_MOVE":       inline(api.TypeStreamCancelMove, 1, clusterOp),
	"STREAM.PEER.REMOVE":       inline(api.TypeStreamPeerRemove, 1, clusterOp),
	"STREAM.PEER.EVACUATE":     inline(api.TypePeerEvacuate, 1, clusterOp),
	"STREAM.LEADER.STEPDOWN":   inline(api.TypeStreamStepDown, 1, clusterOp),
	"CONSUMER.LEADER.STEPDOWN": inline(api.TypeConsumerStepDown, 2, clusterOp),
	"META.LEADER.STEPDOWN":     inline(api.TypeMetaStepDown, 0, clusterOp),
	"SERVER.REMOVE":            inline(api.TypeServerRemove, 0, clusterOp),
	"SERVER.EVACUATE":          inline(api.TypeServerEvacuate, 0, clusterOp),
	"CONSUMER.CREATE":          logged(api.TypeConsumerCreate, requests.AnyArgs, (*request).consumerCreate),
	"CONSUMER.DURABLE.CREATE":  logged(api.TypeConsumerCreate, 2, (*request).consumerCreateDurable),
	"CONSUMER.INFO":            inline(api.TypeConsumerInfo, 2, (*request).consumerInfo),
	"CONSUMER.NAMES":           inline(api.TypeConsumerNames, 1, (*request).consumerNames),
	"CONSUMER.LIST":            inline(api.TypeConsumerList, 1, (*request).consumerList),
	"CONSUMER.DELETE":          logged(api.TypeConsumerDelete, 2, (*request).consumerDelete),
	"CONSUMER.PAUSE":           logged(api.TypeConsumerPause, 2, (*request).consumerPause),
	"CONSUMER.UNPIN":           inline(api.TypeConsumerUnpin, 2, (*request).consumerUnpin),
	"CONSUMER.RESET":           logged(api.TypeConsumerReset, 2, (*request).consumerReset),
}

const (
	apiPrefix    = "$JS.API."
	nextPrefix   = "$JS.API.CONSUMER.MSG.NEXT."
	directPrefix = "$JS.API.DIRECT.GET."
	ackPrefix    = "$JS.ACK."
	flowPrefix   = "$JS.FC."
)

func clusterOp(*request) (any, error) { return nil, api.ErrClusterRequired }

func (f *frontend) newRequest(acc *tenant.Account, subject string, m *broker.Msg) *request {
	return &request{front: f, acc: acc, reply: m.Reply, header: m.Header, data: m.Data, msg: m, client: m.Client, subject: subject, hops: m.Hops}
}

// onAPI handles every request on $JS.API.>.
func (f *frontend) onAPI(acc *tenant.Account, m *broker.Msg) {
	name := string(m.Subject)
	if rest, ok := strings.CutPrefix(name, nextPrefix); ok {
		if !f.pull(acc, rest, m) {
			m.Decline() // clients expect "no responders" for an unknown consumer
		}
		return
	}
	r := f.newRequest(acc, name, m)
	if strings.HasPrefix(name, directPrefix) {
		f.awaitWrites(m, broker.Unanswered) // a get after an acknowledged put must not wait for the writes of others
		r.directGet(name[len(directPrefix):])
		return
	}
	f.awaitWrites(m, broker.Answered|broker.Unanswered)
	op, opName, args, ok := operations.Find(name[len(apiPrefix):])
	if !ok {
		if r.client != nil && r.client.Account != acc.Name() { // the request came from another account through a service import, and another subscriber may answer it
			m.Decline()
			return
		}
		r.respond(api.TypeSystem, nil, api.Unsupported("request "+strconv.Quote(name)))
		return
	}
	r.op, r.args = opName, args
	if err := op.Check(args, r.header); err != nil {
		r.respond(op.Type, nil, err)
		return
	}
	if r.changesImport(op.Type) {
		return
	}
	if op.Inline && !r.awaitsCount(op.Type) {
		res, err := op.Serve(r)
		r.finish(op.Type, res, err)
		return
	}
	acc.Inflight.Add(1)
	r.reply, r.header, r.data, r.msg = slices.Clone(m.Reply), slices.Clone(m.Header), slices.Clone(m.Data), nil
	// If too many requests are already waiting for the log, this blocks the client's read loop
	// until one finishes.
	f.apiSlots <- struct{}{}
	run := func(serve handler) (any, error) { return serve(r) }
	if op.Type == api.TypeConsumerCreate {
		// A request that its client has given up must not overwrite the deliver subject of the next
		// one. The turn is taken after the slot, so that no request waits for one that has no slot.
		run = f.creations.take(r)
	}
	serve := func(serve handler) {
		defer func() { <-f.apiSlots }()
		defer acc.Inflight.Add(-1)
		res, err := run(serve)
		r.finish(op.Type, res, err)
	}
	// Close waits for this goroutine, so the engine keeps its files and its directory lock while
	// the request runs.
	if !f.life.Go(func() { serve(op.Serve) }) {
		serve(func(*request) (any, error) { return nil, ErrClosed })
	}
}

// responder is a JSON response document that embeds api.Response.
type responder interface{ Head() *api.Response }

// respond sends doc as the response, or err if it is not nil.
func (r *request) respond(typ string, doc any, err error) {
	if errors.Is(err, ErrUnknown) { // the request may or may not take effect, so send no response: any response could be wrong
		if r.answered != nil {
			r.answered()
		}
		return
	}
	r.acc.Requests.Add(1)
	var b []byte
	if err == nil {
		if h, ok := doc.(responder); ok {
			h.Head().Type = typ
		}
		b, err = json.Marshal(doc)
	}
	if err != nil {
		r.acc.Errors.Add(1)
		r.responseHeader = nil
		var apiErr *api.Error
		if !errors.As(err, &apiErr) {
			if !errors.Is(err, ErrClosed) {
				r.front.log.Error("a JetStream API request failed", "operation", r.op, "err", err)
			}
			why := err.Error()
			if errors.Is(err, storage.ErrCorrupt) {
				why = repair.RetryText
			}
			apiErr = api.ErrStreamGeneral.With("err", why)
		}
		b, _ = json.Marshal(&api.Response{Type: typ, Error: apiErr}) // cannot fail: only strings and numbers
	}
	r.send(r.responseHeader, b)
	if r.answered != nil {
		r.answered()
	}
	r.audit(b)
}

// send publishes one message to the request's reply subject.
func (r *request) send(header, data []byte) {
	switch {
	case len(r.reply) == 0:
	case r.to != nil:
		r.to.pub.PublishBytes(r.reply, nil, header, data)
		r.to.queued += len(header) + len(data)
	case r.msg != nil:
		r.msg.Respond(header, data)
	default:
		r.acc.PublishBytes(r.reply, nil, header, data)
	}
}

// stream returns the stream that is named by the request's first argument.
func (r *request) stream() (*Stream, error) {
	s, _, err := r.served()
	return s, err
}

// served returns the stream that is named by the request's first argument, and the service that
// handles that stream's clients.
func (r *request) served() (*Stream, *service.Service, error) {
	if r.absent {
		return nil, nil, api.ErrStreamNotFound
	}
	return r.front.streams.serving(r.acc.Name(), r.args[0])
}

func (r *request) accountInfo() (any, error) { return r.front.streams.count(r.acc.Info(), r.acc), nil }

// audit publishes the request and its response as an API audit advisory, if the advisory's subject
// has a subscriber.
func (r *request) audit(response []byte) {
	if r.client == nil || !r.acc.HasInterest(api.AuditSubject) {
		return
	}
	r.acc.Announce(api.AuditType, api.AuditSubject, &api.Audit{
		Server: r.front.o.ServerName(), Subject: r.subject, Request: string(r.data), Response: string(response), Client: r.describeClient(),
	})
}

// describeClient describes the request's client for an advisory.
func (r *request) describeClient() *api.AuditClient {
	c := r.client
	return &api.AuditClient{
		Start: c.Start(), Host: c.IP, ID: c.ID, Account: r.acc.Name(), User: c.User, Name: c.Name,
		Language: c.Lang, Version: c.Version, RTT: c.RTT(), Server: cmp.Or(c.Server, r.front.o.ServerName()), Kind: "Client", Type: c.Type(),
	}
}
