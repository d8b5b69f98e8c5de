package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/sync/auth"
	"petiole/sync/export"
	"petiole/sync/link"
	"petiole/sync/live"
	"petiole/sync/session"
	"petiole/test/faults/rig"
)

// caseEdges is the case that measures a hub's memory with as many edges as the flag -edges says.
// Each edge has one subscription, and has answered one request.
const caseEdges = "link-edges"

// crowdLimit is the time limit for one repetition of the case caseEdges.
const crowdLimit = 10 * time.Minute

// edgeSubject returns the subject on which edge i answers.
func edgeSubject(i int) string { return fmt.Sprint("bench.", i) }

// runCrowd starts the hub, links the edges, and reads the hub's memory after it has idled for -duration.
func runCrowd(ctx context.Context, hub *env, l linkEnd, o *options) (ms []metric, err error) {
	ctx, cancel := context.WithTimeout(ctx, crowdLimit)
	defer cancel() // cancelling the context also stops the edges
	defer hub.kill()
	if err := hub.start(); err != nil {
		return nil, err
	}
	nc, err := hub.connect()
	if err != nil {
		return nil, err
	}
	defer nc.Close()
	alone, err := hub.proc.Usage()
	if err != nil {
		return nil, err
	}
	connect, stop := l.edgesInProcess()
	if hub.peer == peerNATS {
		connect, stop, err = l.leafNodes(hub, o)
	}
	defer func() { err = errors.Join(err, stop()) }()
	if err != nil {
		return nil, err
	}
	const overlap = 16 // maximum number of edges that may be connecting at the same time
	for i := range o.edges + overlap {
		if i < o.edges {
			client, err := connect(i)
			if err != nil {
				return nil, fmt.Errorf("edge %d: %w", i, err)
			}
			defer client.Close()
			if err := rig.Respond(client, edgeSubject(i)); err != nil {
				return nil, err
			}
		}
		if i >= overlap {
			if err := rig.AwaitResponder(ctx, nc, edgeSubject(i-overlap)); err != nil {
				return nil, err
			}
		}
	}
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(o.duration):
	}
	u, err := hub.proc.Usage()
	return []metric{
		{metricRSS, "MiB", "less", float64(u.RSS) / (1 << 20)},
		{metricAnon, "MiB", "less", float64(u.Anon) / (1 << 20)},
		{"memory each", "B", "less", float64(u.Anon-alone.Anon) / float64(o.edges)},
	}, err
}

// leafNodes starts one nats-server with an account and a leaf connection for each edge. connect
// returns a client of edge i.
func (l linkEnd) leafNodes(hub *env, o *options) (connect func(i int) (*nats.Conn, error), stop func() error, _ error) {
	var accounts, remotes strings.Builder
	for i := range o.edges {
		fmt.Fprintf(&accounts, "  A%d { users: [{ user: user%[1]d, password: p }] }\n", i)
		fmt.Fprintf(&remotes, "  %s\n", l.remote(fmt.Sprint("A", i)))
	}
	conf := fmt.Sprintf("accounts {\n%s}\nleafnodes { remotes: [\n%s] }\n", &accounts, &remotes)
	e, err := newLinked(peerNATS, hub.binary, filepath.Dir(hub.dir), "edges", conf, o)
	if err != nil {
		return nil, func() error { return nil }, err
	}
	connect = func(i int) (*nats.Conn, error) {
		return nats.Connect(e.url, nats.UserInfo(fmt.Sprint("user", i), "p"), nats.Timeout(rig.Patience), nats.NoReconnect())
	}
	return connect, func() error { e.kill(); return nil }, e.start()
}

// edgesInProcess is Petiole's counterpart of leafNodes. The returned function connect starts edge i
// in this process. Such an edge is only a broker and a link, without a store, because thousands of
// stores would take gigabytes.
func (l linkEnd) edgesInProcess() (connect func(i int) (*nats.Conn, error), stop func() error) {
	var stops []func() error
	stop = func() (err error) {
		for i := range stops {
			err = errors.Join(err, stops[len(stops)-1-i]())
		}
		return err
	}
	return func(i int) (*nats.Conn, error) {
		name := fmt.Sprint("edge", i)
		device, err := nkeys.CreateUser(nkeys.AlgEd25519)
		if err != nil {
			return nil, err
		}
		b, err := broker.New(broker.Options{ServerName: name, NoListen: true})
		if err != nil {
			return nil, err
		}
		if err := b.Start(); err != nil {
			return nil, err
		}
		stops = append(stops, func() error { return b.Shutdown(context.Background()) })
		subjects, err := live.NewEdge(live.EdgeOptions{Broker: b, Device: device})
		if err != nil {
			return nil, err
		}
		subjects.Set(&plan.Settings{Live: []plan.Live{{Down: edgeSubject(i)}}})
		e, err := link.NewEdge(link.EdgeOptions{
			Config: link.EdgeConfig{
				URLs: []string{"quic://" + l.addr}, Name: name,
				Auth: auth.Login{User: linkUser, Password: linkPassword}, TLS: auth.ClientTLS{Pinned: l.pin},
			},
			Device: device, Sources: noStore{}, States: noStore{}, Services: []func(*session.Session){subjects.Attach},
		})
		if err != nil {
			return nil, err
		}
		e.Start()
		stops = append(stops, e.Close)
		return nats.Connect("", nats.InProcessServer(b), nats.Timeout(rig.Patience), nats.NoReconnect())
	}, stop
}

// noStore is the store of an edge that has no streams and keeps no state.
type noStore struct{}

func (noStore) Stream(string, string) (export.Source, bool) { return nil, false }
func (noStore) WatchStreams(func()) func()                  { return func() {} }
func (noStore) Get(string) ([]byte, error)                  { return nil, nil }
func (noStore) Put(string, []byte) error                    { return nil }
