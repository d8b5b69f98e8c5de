package origin

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

const localPrefix = "$JS.API"

var (
	errNoResponders = errors.New("no responders: check the link to the origin and its `hub_api` or `manage`, or the account's import of its API")
	errNoResponse   = errors.New("no response: check that the origin has a leader, and that this server may use its API")
	errMalformed    = errors.New("the origin's response is malformed")
	errCycle        = errors.New("detected cycle: `external.api` leads to this very stream; name another domain")
	errRerouted     = errors.New("the route to the origin has changed")
)

// client sends JetStream API requests on behalf of a mirror or a source. The requests concern the
// origin, which is the stream that the mirror or source copies.
type client struct {
	req      *Request
	self     *broker.ClientInfo
	prefix   string           // the origin's API prefix
	domain   bool             // the origin is in another JetStream domain
	viaLeaf  bool             // a leaf node leads to that domain, as of the latest consumer
	rerouted lifecycle.Signal // signals that the origin's API has gained or lost subscribers; nil unless domain is set
	timeout  time.Duration
	// unanswered counts the latest requests for a consumer that have had no response.
	unanswered int
	// grace is how late the first delivery or heartbeat of a new consumer in another domain may be.
	grace  time.Duration
	branch branch // that the copying stream has stored
	// retired is set once the former consumer is gone, or has been reported.
	retired bool
}

func newClient(req *Request) client {
	c := client{
		req: req, prefix: localPrefix, timeout: minTimeout, grace: minGrace, branch: req.Epochs,
		self: &broker.ClientInfo{Account: req.Account.Name(), Name: "copy " + req.Config.Name, Headers: true, NoResponders: true},
	}
	if x := req.Source.External; x != nil && x.APIPrefix != "" {
		c.prefix = strings.TrimSuffix(x.APIPrefix, ".")
	}
	t := strings.Split(req.Account.Mapped(c.prefix+".INFO"), ".") // resolve subject mappings first: one of them turns this server's own domain into the local API prefix
	if len(t) == 4 && t[0] == "$JS" && t[2] == "API" && !req.Account.Asks(c.prefix+".>") {
		c.domain, c.timeout = true, maxTimeout
	}
	return c
}

// request sends a request to the API and decodes the response into doc. It returns the response's
// header, and any error that the response contains.
func (c *client) request(ctx context.Context, timeout time.Duration, op string, header, body []byte, doc interface{ Head() *api.Response }) ([]byte, error) {
	responses, inbox := make(chan *broker.Msg, 1), "$JSC.R."+rand.Text()
	sub, err := c.req.Account.Handle(inbox, func(m *broker.Msg) {
		select {
		case responses <- m.Clone():
		default:
		}
	})
	if err != nil {
		return nil, err
	}
	defer sub.Close()
	select {
	case <-c.rerouted: // the request takes the current route, so an earlier change is no reason to give it up
	default:
	}
	subject := c.prefix + "." + op
	if !c.req.Account.Request(c.self, subject, inbox, header, body) {
		return nil, fmt.Errorf("%s: %w", subject, errNoResponders)
	}
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case m := <-responses:
		switch code, _ := wire.HeaderStatus(m.Header); {
		case code == 503:
			return nil, fmt.Errorf("%s: %w", subject, errNoResponders)
		case json.Unmarshal(m.Data, doc) != nil:
			return nil, errMalformed
		case doc.Head().Error != nil:
			return nil, doc.Head().Error
		}
		return m.Header, nil
	case <-timer.C:
		return nil, fmt.Errorf("%s: %w", subject, errNoResponse)
	case <-c.rerouted:
		return nil, errRerouted
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// consumerInfo describes a consumer that is ready to deliver.
type consumerInfo struct {
	*api.ConsumerInfo
	subject   string // the subject on which the deliveries arrive in the account of the copying stream
	identity  string // the identity of the origin stream
	shared    []byte // the value of api.HeaderSharedThrough; empty unless the origin has found that it was restored
	branch    branch // empty if the origin names none
	gaps      api.Gaps
	extent    api.Extent
	selection uint64 // see command.CopyPosition.Selection
	// sameTimeFrom is the origin's first sequence with the timestamp of the last message that was
	// copied, or 0 if the origin lacks that message.
	sameTimeFrom uint64
}

// ValidIdentity reports whether a stream's identity is short and plain enough to be stored in a
// command.CopyPosition and in a Nats-Stream-Source header.
func ValidIdentity(s string) bool {
	return len(s) <= 64 && !strings.ContainsFunc(s, func(r rune) bool { return r < '!' || r > '~' })
}

// startConsumer creates a consumer on the origin stream that starts after pos. If the configuration
// names an existing consumer, it resets that one instead. The caller must subscribe to the
// deliveries only after this call, because a reset restarts the consumer's sequences.
func (c *client) startConsumer(ctx context.Context, pos *command.CopyPosition) (*consumerInfo, error) {
	var res api.ConsumerInfoResponse
	var info consumerInfo
	var header []byte
	var err error
	src := c.req.Source
	c.viaLeaf = c.domain && c.req.Account.BehindLeafNode(strings.TrimSuffix(c.req.Account.Mapped(c.prefix+".INFO"), "INFO"))
	expect := wire.AppendHeader(nil, api.HeaderStreamIdentity, pos.Origin, api.HeaderNewestCopied, fmt.Sprint(pos.Newest.Seq, pos.Newest.Time),
		api.HeaderEpochs, FormatEpochs(c.branch.epochs()))
	if named := src.Consumer; named != nil {
		info.subject = named.DeliverSubject
		header, err = c.request(ctx, c.startTimeout(), "CONSUMER.RESET."+src.Name+"."+named.Name, expect, nil, &res)
	} else {
		cfg := c.consumerConfig(pos)
		info.subject = cfg.DeliverSubject
		header, err = c.createConsumer(ctx, cfg, wire.WithHeader(nil, expect, api.HeaderRequiredLevel, "4"), &res)
		if predatesSourcing(&res, err) {
			res, cfg.Sourcing, cfg.Name = api.ConsumerInfoResponse{}, false, cfg.Name+"_"+rand.Text()[:8]
			header, err = c.createConsumer(ctx, cfg, nil, &res)
		}
	}
	if errors.Is(err, errNoResponse) {
		c.timeout = min(2*c.timeout, maxTimeout)
		c.unanswered++
	} else {
		c.unanswered = 0
		if !c.domain {
			c.timeout = minTimeout
		}
	}
	identity, _ := wire.HeaderValue(header, api.HeaderStreamIdentity)
	info.ConsumerInfo, info.identity = res.ConsumerInfo, cmp.Or(string(identity), pos.Origin)
	restores, _ := wire.HeaderValue(header, api.HeaderRestores)
	info.branch, info.sameTimeFrom = parseBranch(restores)
	if _, ingests := wire.HeaderValue(header, api.HeaderIngests); ingests {
		c.req.ReportIngests()
	}
	switch {
	case errors.Is(err, api.ErrConsumerStreamIdentityMismatch) && pos.Origin != "":
		return nil, &DivergedError{} // the origin stream was deleted and recreated; the response to the next request will have its new identity
	case err != nil:
		return nil, err
	case info.ConsumerInfo == nil || info.Config == nil || !ValidIdentity(info.identity):
		return nil, errMalformed
	case pos.Origin != "" && info.identity != pos.Origin && info.sameTimeFrom > 0: // a new mirror has the same messages
		return nil, &DivergedError{Resume: command.CopyPosition{Origin: info.identity, Through: pos.Newest.Seq, Newest: pos.Newest}, Epochs: info.branch}
	case pos.Origin != "" && info.identity != pos.Origin:
		return nil, &DivergedError{Resume: command.CopyPosition{Origin: info.identity}}
	case src.Consumer != nil && info.Config.AckPolicy != api.AckFlowControl && c.req.Mirror:
		return nil, api.ErrMirrorConsumerRequiresAckFC
	case src.Consumer != nil && info.Config.AckPolicy != api.AckFlowControl:
		return nil, api.ErrSourceConsumerRequiresAckFC
	case src.Consumer != nil:
		info.selection = selectionOf(info.Config)
	}
	info.shared, _ = wire.HeaderValue(header, api.HeaderSharedThrough)
	gaps, _ := wire.HeaderValue(header, api.HeaderGaps)
	info.gaps = api.Gaps(gaps)
	extent, _ := wire.HeaderValue(header, api.HeaderExtent)
	_, _ = fmt.Sscan(string(extent), &info.extent.Next, &info.extent.Overflow) // other servers send none
	if epochs, _ := wire.HeaderValue(header, api.HeaderEpochs); len(info.branch) > 0 {
		info.branch = append(info.branch, parseEpochs(epochs)...)
	}
	return &info, nil
}

// startTimeout returns how long a request for a consumer waits. Through a leaf node, the first attempts are short
// and together outlast an election. The later ones suit a slow line.
func (c *client) startTimeout() time.Duration {
	if c.viaLeaf && c.unanswered < 4 {
		return leafTimeout
	}
	return c.timeout
}

// predatesSourcing reports whether the answer to a request for a sourcing consumer comes from a
// nats-server before 2.14. Version 2.12 rejects the request. Older ones ignore what they do not know,
// and take the request as an update if the previous consumer still exists.
func predatesSourcing(res *api.ConsumerInfoResponse, err error) bool {
	if err == nil {
		return res.ConsumerInfo != nil && res.Config != nil && !res.Config.Sourcing && res.Delivered.Consumer > 0
	}
	return errors.Is(err, api.ErrRequiredApiLevel) || errors.Is(err, api.ErrInvalidJSON) || errors.Is(err, api.ErrConsumerCreate) && fixedStart().MatchString(err.Error())
}

// fixedStart matches the errors of a server that cannot move the start of an existing consumer.
var fixedStart = lazyregexp.New(`(deliver policy|start sequence|start time) can not be updated`)

func (c *client) createConsumer(ctx context.Context, cfg *api.ConsumerConfig, header []byte, res *api.ConsumerInfoResponse) ([]byte, error) {
	op := "CONSUMER.CREATE." + c.req.Source.Name
	if cfg.FilterSubject != "" { // put the filter in the request's subject, so that permissions and account exports can restrict it
		op += "." + cfg.Name + "." + cfg.FilterSubject
	}
	body, err := json.Marshal(&api.CreateConsumerRequest{Stream: c.req.Source.Name, Config: *cfg})
	if err != nil {
		return nil, err
	}
	return c.request(ctx, c.startTimeout(), op, header, body, res)
}

// LinkConsumer returns the consumer that an edge's mirror or source would ask its hub for, to continue after the
// sequence through. It has no subscriber.
func LinkConsumer(name string, filters []string, through uint64) *api.ConsumerConfig {
	cfg := &api.ConsumerConfig{
		Name: name, DeliverSubject: "$JS.S." + rand.Text()[:12], DeliverPolicy: api.DeliverByStartSequence, OptStartSeq: through + 1,
		AckPolicy: api.AckNone, FlowControl: true, Heartbeat: domainHeartbeat, Direct: true, Sourcing: true,
	}
	setFilters(cfg, filters)
	return cfg
}

func setFilters(cfg *api.ConsumerConfig, filters []string) {
	if len(filters) == 1 {
		cfg.FilterSubject = filters[0]
	} else {
		cfg.FilterSubjects = filters
	}
}

func (c *client) consumerConfig(pos *command.CopyPosition) *api.ConsumerConfig {
	src, deliver, kind, metadata := c.req.Source, "$JS", ".S.", "_nats.src."
	if c.req.Mirror {
		kind, metadata = ".M.", "_nats.mirror."
	}
	if x := src.External; x != nil && x.DeliverPrefix != "" {
		deliver = strings.TrimSuffix(x.DeliverPrefix, ".")
	}
	cfg := &api.ConsumerConfig{
		Name: c.req.ConsumerName(), DeliverSubject: deliver + kind + rand.Text()[:12],
		AckPolicy: api.AckNone, FlowControl: true, Heartbeat: heartbeat, Direct: true, Sourcing: true,
		Metadata: map[string]string{metadata + "stream": c.req.Config.Name, metadata + "acc": c.self.Account},
	}
	if src.External != nil {
		cfg.Heartbeat = externalHeartbeat
	}
	if c.domain { // the origin is in another domain, so our subscription to the deliveries may take long to reach its server
		cfg.Heartbeat, cfg.InactiveThreshold = domainHeartbeat, domainHeartbeat
	}
	if c.viaLeaf {
		cfg.Heartbeat = leafHeartbeat
	}
	setFilters(cfg, src.Filters())
	switch {
	case pos.Started():
		cfg.DeliverPolicy, cfg.OptStartSeq = api.DeliverByStartSequence, pos.Through+1
	case src.OptStartSeq > 0:
		cfg.DeliverPolicy, cfg.OptStartSeq = api.DeliverByStartSequence, src.OptStartSeq
	case src.OptStartTime != nil:
		cfg.DeliverPolicy, cfg.OptStartTime = api.DeliverByStartTime, src.OptStartTime
	}
	return cfg
}

// deleteConsumer deletes a consumer on the origin stream. It reports whether the consumer is
// gone, which includes that it never existed.
func (c *client) deleteConsumer(ctx context.Context, name string) bool {
	_, err := c.request(ctx, c.timeout, "CONSUMER.DELETE."+c.req.Source.Name+"."+name, nil, nil, new(api.SuccessResponse))
	return err == nil || errors.Is(err, api.ErrConsumerNotFound) || errors.Is(err, api.ErrStreamNotFound)
}

// isFlowControl reports whether subject is a reply subject for flow control. The origin's server
// chooses the subject, and the reply is published without permission checks, so any other subject
// must be refused.
func isFlowControl(subject []byte) bool {
	return bytes.HasPrefix(broker.InnerReply(subject), []byte("$JS.FC."))
}
