package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"petiole/test/faults/rig"
)

// The cases here compare an edge's link with a leaf node of nats-server. The link is always
// encrypted, so the leaf node uses TLS.

// The kinds of connection over a link between edge and hub. Each is named after the direction from
// the publisher to the subscriber.
const (
	hopUp   = "up"
	hopDown = "down"
	// hopCrowd starts only the hub, because the benchmark case starts its many edges itself.
	hopCrowd = "crowd"
)

// linkEnd is a hub's listener for edges or leaf nodes.
type linkEnd struct {
	addr           string
	cert, key, pin string
	streams        string // the streams that an edge may write
	read           string // the streams that an edge may import
}

const linkUser, linkPassword = "bench", "bench-password"

func newLinkEnd(peer, dir string) (l linkEnd, err error) {
	free := rig.FreePort
	if peer == peerPetiole {
		free = rig.FreeUDPPort
	}
	port, err := free()
	if err != nil {
		return l, err
	}
	l.addr, l.streams = rig.Addr(port), "NONE"
	l.cert, l.key, l.pin, err = rig.Certificate(dir, "hub")
	return l, err
}

// hubConf returns the hub's part of the configuration. Petiole's edges never learn each other's
// subscriptions, so nats-server is told to isolate its leaf nodes too. more is added to its
// `leafnodes` block.
func (l linkEnd) hubConf(peer, more string) string {
	both := fmt.Sprintf("listen: %q\n  tls { cert_file: %q, key_file: %q }", l.addr, l.cert, l.key)
	login := fmt.Sprintf("user: %s, password: %q", linkUser, linkPassword)
	if peer == peerNATS {
		return fmt.Sprintf("leafnodes {\n  %s\n  authorization { %s }\n  isolate_leafnode_interest: true\n  %s\n}\n", both, login, more)
	}
	return fmt.Sprintf("edges {\n  %s\n  users: [{ %s, streams: %s, read: [%s], permissions { publish: \"bench.>\", subscribe: \"bench.>\" } }]\n}\n", both, login, l.streams, l.read)
}

// remote returns an entry of a leaf node's `remotes`.
func (l linkEnd) remote(account string) string {
	return fmt.Sprintf("{ url: \"nats-leaf://%s:%s@%s\", account: %q, tls { ca_file: %q } }", linkUser, linkPassword, l.addr, account, l.cert)
}

// edgeConf returns the edge's part of the configuration.
func (l linkEnd) edgeConf(peer string, c benchCase) string {
	if peer == peerNATS {
		return fmt.Sprintf("leafnodes { remotes: [%s] }\n", l.remote("$G"))
	}
	carrier := "quic"
	if c.tcp {
		carrier = "tcp"
	}
	return l.uplink() + fmt.Sprintf("link { carrier: %s }\nlive: [{ %s: \"bench.>\" }]\n", carrier, c.hop)
}

// uplink returns the block that links Petiole's edge to this hub.
func (l linkEnd) uplink() string {
	return fmt.Sprintf("hub { urls: \"quic://%s\", user: %s, password: %q, tls { pinned: %q } }\n", l.addr, linkUser, linkPassword, l.pin)
}

// hubOf returns the program of a peer's hub. Only Petiole's differs from binary, that of its edge.
func (o *options) hubOf(peer, binary string) string {
	if peer == peerPetiole {
		return o.hub
	}
	return binary
}

// newLinked prepares a server for one end of a link, in a directory below dir. It does not start
// the server.
func newLinked(peer, binary, dir, name, conf string, o *options) (*env, error) {
	port, err := rig.FreePort()
	if err != nil {
		return nil, err
	}
	addr := rig.Addr(port)
	e := &env{peer: peer, binary: binary, dir: filepath.Join(dir, name), addr: addr, url: "nats://" + addr, duration: o.duration}
	conf = fmt.Sprintf("listen: %q\nserver_name: %s\n%s", addr, name, conf)
	if peer == peerPetiole { // both ends of a link need JetStream
		conf += fmt.Sprintf("jetstream { store_dir: %q }\n", e.store())
	}
	if err := os.Mkdir(e.dir, 0o700); err != nil {
		return nil, err
	}
	_, err = rig.WriteFile(e.dir, confName, conf)
	return e, err
}

// runLink is like runOnce, but runs the case on a hub and an edge that is linked to it.
func runLink(ctx context.Context, c benchCase, peer, binary, dir string, o *options) ([]metric, error) {
	l, err := newLinkEnd(peer, dir)
	if err != nil {
		return nil, err
	}
	hub, err := newLinked(peer, o.hubOf(peer, binary), dir, "hub", l.hubConf(peer, c.conf), o)
	if err != nil {
		return nil, err
	}
	if c.hop == hopCrowd {
		return runCrowd(ctx, hub, l, o)
	}
	edge, err := newLinked(peer, binary, dir, "edge", l.edgeConf(peer, c), o)
	if err != nil {
		return nil, err
	}
	if c.hop == hopDown {
		return runPair(ctx, c, hub, edge, [2]*env{hub, edge})
	}
	return runPair(ctx, c, edge, hub, [2]*env{hub, edge})
}

// liveBenches returns the cases for the rate of live messages. The link compresses payloads of one
// repeated letter to almost nothing, and random ones not at all. Real messages lie between the two.
func liveBenches() (all []benchCase) {
	add := func(suffix string, tcp, random bool) {
		run := func(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
			return benchWindow(ctx, e, random)
		}
		for _, hop := range []string{hopUp, hopDown} {
			all = append(all, benchCase{name: "link-128B-" + hop + suffix, hop: hop, tcp: tcp, run: run})
		}
	}
	add("", false, false)
	add("-random", false, true)
	add("-tcp", true, false)
	add("-tcp-random", true, true)
	return all
}

// publications returns n PUB commands with payloads of size bytes.
func publications(n, size int, random bool) (text []byte) {
	payload, source := bytes.Repeat([]byte("x"), size), rand.NewChaCha8([32]byte{})
	for range n {
		if random {
			_, _ = source.Read(payload) // never fails
		}
		text = fmt.Appendf(text, "PUB %s %d\r\n%s\r\n", rawSubject, size, payload)
	}
	return text
}

// benchWindow sends messages of 128 B from a raw client on one server to a raw client on the other,
// with at most asyncWindow messages in flight. Without that limit, Petiole's link would drop what
// exceeds its queue, whereas nats-server would slow the publisher down.
func benchWindow(ctx context.Context, e *env, random bool) ([]metric, int, time.Duration, error) {
	const size, each = 128, asyncWindow / 10
	sub, err := e.far.raw(ctx)
	if err != nil {
		return nil, 0, 0, err
	}
	if err := errors.Join(sub.subscribe(), e.awaitFar(ctx)); err != nil {
		return nil, 0, 0, err
	}
	pub, err := e.raw(ctx)
	if err != nil {
		return nil, 0, 0, err
	}
	chunk := publications(each, size, random)
	m, err := e.meter()
	if err != nil {
		return nil, 0, 0, err
	}
	var total counter
	var got atomic.Int64
	progress, received := make(chan struct{}, 1), make(chan error, 1)
	go func() {
		_, err := sub.receive(size, func(n int64) int64 {
			got.Store(n)
			select {
			case progress <- struct{}{}:
			default:
			}
			return total.known()
		})
		received <- err
	}()
	sent := 0
	failed := func(err error) error { return fmt.Errorf("%d of %d messages arrived: %w", got.Load(), sent, err) }
	for {
		for sent+each-int(got.Load()) > asyncWindow {
			select {
			case <-progress:
			case err := <-received: // the receiver has ended early, which also happens when the time limit has killed the servers
				return nil, 0, 0, failed(err)
			}
		}
		last := time.Since(m.start) >= e.duration
		if sent += each; last {
			total.set(sent) // set the total before the last write, so that the receiver stops as soon as it has the last message
		}
		if _, err := pub.Write(chunk); err != nil {
			return nil, 0, 0, failed(err)
		}
		if last {
			break
		}
	}
	if err := <-received; err != nil {
		return nil, 0, 0, failed(err)
	}
	wall, cpu, err := m.stop()
	return []metric{rate("rate", sent, wall)}, sent, cpu, err
}
