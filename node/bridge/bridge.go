// Package bridge connects persistent MQTT sessions to other brokers. A bridge is a client of both, and stores
// nothing: the queue, its limits and its replicas are those of its session. README.md has the design.
package bridge

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/jetstream/mqttsession"
)

const (
	// The pause between two attempts.
	minPause, maxPause = 500 * time.Millisecond, 30 * time.Second
	// standbyEvery is how often the other nodes of a cluster look whether it is their turn.
	standbyEvery = 2 * time.Second
)

// bridge runs one entry of the configuration, until the next reload.
type bridge struct {
	config.Bridge
	host   *Host
	log    *slog.Logger
	state  *state
	settle func() // reports that the session queues messages, or that an attempt has failed
	logged time.Time

	outlets  []*outlet
	selected atomic.Bool // `fields` has met a message

	// These fields outlast a reload.
	audiences map[string]*audience // by broker and filter
	commands  *recent

	// These fields have what the splices have learnt about the other broker.
	dialect  dialect
	pace     pace
	refusals *refusals
	learnt   bool      // the latest attempt has added to those, so the next one will differ
	renewAt  time.Time // from when they may be pardoned
	renewal  retry.Backoff
}

func (b *bridge) sessionID() string { return mqttsession.BridgePrefix + b.Name }

func (b *bridge) owns(s mqttsession.Bridge) bool {
	return s.Account == b.Account && s.ClientID == b.sessionID()
}

// session describes the bridge's session. It is empty unless this node leads it.
func (b *bridge) session() mqttsession.Bridge {
	all := b.host.Sessions()
	if i := slices.IndexFunc(all, b.owns); i >= 0 {
		return all[i]
	}
	return mqttsession.Bridge{}
}

func (b *bridge) waiting() int { return b.session().Backlog() }

// run connects again and again, until ctx ends.
func (b *bridge) run(ctx context.Context) {
	var backoff retry.Backoff
	for pause := time.Duration(0); retry.Sleep(ctx, pause); {
		sent := b.state.sent.Load()
		b.learnt = false
		dials, err := b.takeTurn(ctx)
		if dials {
			err = b.connect(ctx)
		}
		b.settle()
		if ctx.Err() != nil || errors.Is(err, errRenew) {
			err = nil
		}
		sound, news := b.state.disconnect(time.Now(), err)
		b.state.observe(time.Now(), b.waiting())
		if news {
			b.log.Warn("MQTT bridge is not connected, and tries again", "reason", err)
		}
		if moved := b.learnt || b.state.sent.Load() > sent; sound || moved || !dials {
			backoff = 0
		}
		pause = standbyEvery
		if dials {
			pause = backoff.Next(minPause, maxPause)
		}
	}
}

// takeTurn reports whether this node has to dial. In a cluster that is the leader of the sessions. A new leader ends
// the sessions' connections, and with them the splice of the former one.
func (b *bridge) takeTurn(ctx context.Context) (bool, error) {
	cluster := b.host.Cluster
	if cluster == nil {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	leads, err := cluster.LeadsSessions(ctx, b.Account)
	if leads || err != nil {
		b.state.assign(time.Now(), !leads, nil)
		return leads, err
	}
	byNode, _ := cluster.PeerBridges(ctx)
	peers := slices.Concat(slices.Collect(maps.Values(byNode))...)
	i := slices.IndexFunc(peers, func(p fleet.Bridge) bool { return p.Name == b.Name && !p.Standby })
	if i < 0 {
		b.state.assign(time.Now(), true, nil)
		return false, errors.New("the node that leads $MQTT_msgs does not run the bridge; give all nodes the same release and the same bridges")
	}
	b.state.assign(time.Now(), true, &peers[i])
	return false, nil
}

func (b *bridge) dial(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout-time.Second) // its error says more than the lack of a CONNACK
	defer cancel()
	conn, err := b.host.Broker.Network().Dial(ctx, b.URL.Host)
	if err != nil || b.URL.Scheme == "mqtt" {
		return conn, err
	}
	settings := b.TLS.ClientConfig(b.URL.Hostname())
	settings.NextProtos = b.ALPN
	secure := tls.Client(conn, settings)
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("the TLS handshake has failed: %w; check the URL and `tls`", err)
	}
	return secure, nil
}

// report records the loss of count messages, or of an unknown number if count is 0.
func (b *bridge) report(c health.Condition, count uint64) {
	const logEvery = 10 * time.Second
	b.host.Record(c.Of(fleet.BridgeObject(b.Name)).Occurred(count, time.Now()))
	if time.Since(b.logged) >= logEvery {
		b.logged = time.Now()
		b.log.Warn("MQTT bridge has lost messages", "reason", c.Text)
	}
}

// drop reports the loss of a message.
func (b *bridge) drop(topic, why string) {
	b.report(health.BridgeDropped.New("bridge %s to %s has dropped a message on %.200q, because %s", b.Name, b.URL, topic, why), 1)
}

// unequalAt returns the first of the other nodes that would not carry the bridge's messages, or "".
func (b *bridge) unequalAt(peers map[string][]fleet.Bridge) string {
	same := func(x, y []string) bool {
		return slices.Equal(slices.Sorted(slices.Values(x)), slices.Sorted(slices.Values(y)))
	}
	equal := func(p fleet.Bridge) bool {
		return p.Name == b.Name && same(p.Out, b.Out) && same(p.In, b.In) && same(p.Shapes, b.ShapeTerms(false))
	}
	for _, node := range slices.Sorted(maps.Keys(peers)) {
		if !slices.ContainsFunc(peers[node], equal) {
			return node
		}
	}
	return ""
}

func (b *bridge) describe() fleet.Bridge {
	s := b.session()
	d := fleet.Bridge{Name: b.Name, URL: b.URL.String(), ClientID: b.clientID(s), Out: b.Out, In: b.In, Waiting: s.Backlog()}
	d.Shapes, d.UnseenFields = b.ShapeTerms(false), b.unseenFields()
	for _, filter := range b.Out {
		if slices.Contains(s.Filters, filter) {
			d.Subscribed = append(d.Subscribed, filter)
		}
	}
	b.state.describe(time.Now(), &d)
	return d
}
