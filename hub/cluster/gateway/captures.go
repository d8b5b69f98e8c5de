package gateway

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"petiole/hub/cluster/peering"
	"petiole/internal/base/retry"
	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
)

// An MQTT acknowledgement waits for every stream that captures the message, so a node must know what
// the other clusters capture. Their catalogs list the streams. Their interest lists the filters of
// their queues, the streams for persistent sessions.
//
// Both also shrink for the wrong reason: a connection ends, a queue loses its leader, or a node starts
// with an old meta state. So a capture that is withdrawn stays in force until its cluster has confirmed
// that catalog and interest are up to date.

const (
	confirmService = "gateway.confirm"
	confirmEvery   = time.Second
	confirmWait    = 10 * time.Second
	// startWait is how long a start may take to reach all clusters before the operator is warned.
	startWait = 10 * time.Second
)

// Confirmation says that a node's catalog and interest are up to date for its whole cluster.
type Confirmation struct {
	// Leaderless lists the accounts whose queue has no leader, so that its filters are missing.
	Leaderless []string `json:"leaderless,omitempty"`
	// NoJetStream means that the node reaches no node with JetStream. Its cluster may have none.
	NoJetStream bool `json:"no_jetstream,omitempty"`
}

// ServeConfirmations registers the function that brings this node's catalog and interest up to date.
// Call it before Start.
func (g *Gateway) ServeConfirmations(confirm func(context.Context) (Confirmation, error)) {
	g.Serve(confirmService, func(ctx context.Context, _ string, _ []byte) ([]byte, error) {
		c, err := confirm(ctx)
		if err != nil {
			return nil, err
		}
		return json.Marshal(c)
	})
}

type capture struct {
	account string
	broker.Capture
}

// captures holds what one other cluster captures. Without [Options.Confirmations] it has only streams, which
// confirm the writes to edges' imports.
type captures struct {
	g       *Gateway
	cluster string
	known   bool // the cluster has confirmed at least once, or need not; guarded by Gateway.mu

	mu        sync.Mutex
	expected  map[capture]*broker.Expectation
	withdrawn map[capture]uint64             // for each withdrawn capture, the round in which that happened
	standIns  map[capture]*broker.AbsentLeaf // see standIn
	round     uint64                         // counts the requests for a confirmation
}

// addRemote adds another cluster. The caller holds g.mu.
func (g *Gateway) addRemote(r *remote) {
	r.captures = &captures{
		g: g, cluster: r.Name, known: !g.o.Confirmations,
		expected: map[capture]*broker.Expectation{}, withdrawn: map[capture]uint64{}, standIns: map[capture]*broker.AbsentLeaf{},
	}
	g.remotes[r.Name] = r
	g.expectUnknown()
}

// removeRemote forgets another cluster. The caller holds g.mu.
func (g *Gateway) removeRemote(r *remote) {
	delete(g.remotes, r.Name)
	r.captures.mu.Lock()
	defer r.captures.mu.Unlock()
	for k, x := range r.captures.expected {
		x.Set(nil)
		r.captures.endStandIn(k)
	}
	g.expectUnknown()
}

// unknownClusters lists the clusters that have never confirmed. The caller holds g.mu.
func (g *Gateway) unknownClusters() (names []string) {
	for name, r := range g.remotes {
		if !r.captures.known {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// expectUnknown passes the unknown clusters to the broker. The caller holds g.mu.
func (g *Gateway) expectUnknown() {
	names := g.unknownClusters()
	g.o.Broker.ExpectClusters(names, api.MQTTQueue)
	if len(names) == 0 {
		g.markKnown()
	}
}

// holdReasons has one text for each cluster for which this node holds all MQTT acknowledgements.
func (g *Gateway) holdReasons() (texts []string) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	for _, name := range g.unknownClusters() {
		texts = append(texts, broker.UnknownClusterReason(name))
	}
	return texts
}

const holdsAll = "this node acknowledges no MQTT message at QoS 1 or 2"

// watchStart warns if a cluster is still unknown after startWait.
func (g *Gateway) watchStart() {
	retry.Sleep(g.known, startWait)
	reasons := g.holdReasons()
	close(g.started)
	if len(reasons) == 0 || g.ctx.Err() != nil {
		return
	}
	for _, reason := range reasons {
		g.log.Warn(holdsAll, "reason", reason)
	}
	<-g.known.Done()
	if g.ctx.Err() == nil {
		g.log.Info("all other clusters have reported their streams; MQTT messages are acknowledged")
	}
}

// AwaitCaptures waits until all other clusters have confirmed once, but at most for 10 s from Start.
func (g *Gateway) AwaitCaptures(ctx context.Context) {
	select {
	case <-g.started:
	case <-ctx.Done():
	}
}

// Name implements [broker.Cluster].
func (c *captures) Name() string { return c.cluster }

// ConfirmationPeer implements [broker.Cluster].
func (c *captures) ConfirmationPeer() (peer broker.ConfirmationPeer, reason string) {
	o := c.g.byName(c.cluster)
	if o == nil || o.Gone() {
		return nil, fmt.Sprintf("cluster %s is not connected", c.cluster)
	}
	return o, ""
}

// Connected implements [broker.Cluster].
func (c *captures) Connected() bool {
	o := c.g.byName(c.cluster)
	return o != nil && !o.Gone()
}

// set records that the cluster has announced or withdrawn a capture.
func (c *captures) set(k capture, announced bool) {
	if k.Queue && !c.g.o.Confirmations || !subject.Valid(k.Subject) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.expected[k] == nil {
		c.expected[k] = c.g.o.Broker.Account().Named(k.account).ExpectRemote(c, k.Capture)
	}
	if announced {
		delete(c.withdrawn, k)
		c.endStandIn(k)
	} else {
		c.withdrawn[k] = c.round
		c.standIn(k)
	}
}

// standIn subscribes in place of a queue's withdrawn filter. Edges then go on sending its messages, and the broker
// counts those that the cluster misses. A group gets none, because that would take its messages from members in
// a third cluster. The caller holds c.mu.
func (c *captures) standIn(k capture) {
	if !k.Queue || k.Guessed || k.Group != "" || c.standIns[k] != nil {
		return
	}
	c.standIns[k] = c.g.o.Broker.Account().Named(k.account).NewAbsentLeaf(false, func(*broker.Msg, bool) {})
	c.standIns[k].Subscribe(broker.Interest{Subject: k.Subject})
}

func (c *captures) endStandIn(k capture) {
	if s := c.standIns[k]; s != nil {
		s.Close()
		delete(c.standIns, k)
	}
}

// setStream is set for each subject of a stream.
func (c *captures) setStream(s Stream, announced bool) {
	for _, subj := range s.Subjects {
		if !s.PerCluster {
			c.set(capture{s.Account, broker.Capture{Stream: s.Name, Subject: subj}}, announced)
		}
	}
}

func queueFilter(account, subj, group string) capture {
	return capture{account, broker.Capture{Stream: api.MQTTQueue, Subject: subj, Queue: true, Group: group}}
}

// confirm asks the cluster for a confirmation when o has connected, and then whenever captures are
// withdrawn, until o ends.
func (c *captures) confirm(o *outbound) {
	for first := c.g.o.Confirmations; ; {
		c.mu.Lock()
		round, due := c.round, first || len(c.withdrawn) > 0
		c.round++
		c.mu.Unlock()
		if due {
			if answer, err := o.askConfirmation(); err == nil {
				c.apply(&answer, round, first)
				first = false
			}
		}
		if !retry.Sleep(o.ctx, confirmEvery) {
			return
		}
	}
}

// askConfirmation returns after this node has processed the catalog and the interest that are confirmed.
func (o *outbound) askConfirmation() (c Confirmation, err error) {
	ctx, cancel := context.WithTimeout(o.ctx, confirmWait)
	defer cancel()
	doc, err := o.calls.Call(ctx, confirmService, nil)
	return c, errors.Join(err, json.Unmarshal(doc, &c))
}

// apply drops the captures that were withdrawn before the confirmation was requested. A queue that has no
// leader at the first confirmation of a connection may have any filter, so it is expected to capture all.
func (c *captures) apply(answer *Confirmation, round uint64, first bool) {
	c.mu.Lock()
	for k, at := range c.withdrawn {
		if at <= round && !answer.NoJetStream && (!k.Queue || !slices.Contains(answer.Leaderless, k.account)) {
			c.expected[k].Set(nil)
			c.endStandIn(k)
			delete(c.expected, k)
			delete(c.withdrawn, k)
		}
	}
	c.mu.Unlock()
	if !first {
		return
	}
	for _, account := range answer.Leaderless {
		all := queueFilter(account, ">", "")
		all.Guessed = true
		c.set(all, false)
	}
	c.g.mu.Lock()
	defer c.g.mu.Unlock()
	c.known = true
	c.g.expectUnknown()
}

// Track implements [broker.ConfirmationPeer].
func (o *outbound) Track(part *broker.Part) (origin string, number uint64) {
	number = o.confirmations.Track(o.hello.Name, part)
	if o.Gone() {
		o.confirmations.Abandon(o.hello.Name)
	}
	return o.g.o.Name, number
}

// answerConfirmation implements [broker.ConfirmationAnswerer].
func (in *inbound) answerConfirmation(_ string, number uint64, lack *broker.Lack) {
	in.out.Send(peering.TypeConfirmation, peering.ConfirmationAnswer(number, lack))
}
