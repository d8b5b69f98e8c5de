package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// The cases here measure how long a lone event takes across an idle link. Petiole's edge exports or
// imports. nats-server has a leaf node with a source or a mirror, and syncs at both ends.

const (
	loneEvents = 25
	// quietSpell lies before each event. It is longer than any time for which a server collects messages.
	quietSpell = 170 * time.Millisecond
)

func delayBenches() []benchCase {
	return []benchCase{
		{name: "till-to-table-1-always", runner: runToTable(1)},
		{name: "till-to-table-30-always", runner: runToTable(30)},
		{name: "price-to-import-500-always", runner: runImport, run: benchPriceChange(500)},
		{name: "price-to-import-40k-always", runner: runImport, extra: 5 * time.Minute, run: benchPriceChange(40_000)},
	}
}

// timeLoneEvents reports the delays of events. The function event causes event i, and waits for its effect.
func (e *env) timeLoneEvents(ctx context.Context, event func(i int) error) ([]metric, int, time.Duration, error) {
	m, err := e.meter()
	if err != nil {
		return nil, 0, 0, err
	}
	took := make([]time.Duration, loneEvents)
	for i := range took {
		if err := rig.Pause(ctx, quietSpell); err != nil {
			return nil, 0, 0, err
		}
		began := time.Now()
		if err := event(i); err != nil {
			return nil, 0, 0, fmt.Errorf("event %d: %w", i, err)
		}
		took[i] = time.Since(began)
	}
	_, cpu, err := m.stop()
	return latencies(took), loneEvents, cpu, err
}

// newShop configures a hub and an edge, which both sync their streams. Only Petiole gets the lines
// atHub and atEdge. nats-server's ends have the JetStream domains "hub" and "edge".
func newShop(peer, binary, dir, atHub, atEdge string, o *options) (hub, edge *env, _ error) {
	l, err := newLinkEnd(peer, dir)
	if err != nil {
		return nil, nil, err
	}
	l.streams, l.read = "COPY", bucketStream
	atEdge = l.uplink() + atEdge
	if peer == peerNATS {
		domain := func(name string) string {
			return fmt.Sprintf("jetstream { store_dir: %q, domain: %s, sync_interval: always }\n", filepath.Join(dir, name, "js"), name)
		}
		atHub = domain("hub")
		atEdge = domain("edge") + l.edgeConf(peer, benchCase{})
	}
	hub, err1 := newLinked(peer, o.hubOf(peer, binary), dir, "hub", l.hubConf(peer, "")+atHub, o)
	edge, err2 := newLinked(peer, binary, dir, "edge", atEdge, o)
	return hub, edge, errors.Join(err1, err2)
}

// runImport is like runOnce, but runs the case on a hub whose edge imports the bucket.
func runImport(ctx context.Context, c benchCase, peer, binary, dir string, o *options) ([]metric, error) {
	hub, edge, err := newShop(peer, binary, dir, "", "imports: [{ bucket: "+bucketName+" }]\n", o)
	if err != nil {
		return nil, err
	}
	return runPair(ctx, c, hub, edge, [2]*env{hub, edge})
}

// benchPriceChange changes a value in the hub's bucket of that many keys, and waits until a watcher
// at the edge has it.
func benchPriceChange(keys int) benchFunc {
	return func(ctx context.Context, hub *env) ([]metric, int, time.Duration, error) {
		prices, err := hub.fillBucket(ctx, keys)
		if err != nil {
			return nil, 0, 0, err
		}
		watcher, err := hub.watchCopy(ctx, keys)
		if err != nil {
			return nil, 0, 0, fmt.Errorf("watch the edge's copy: %w", err)
		}
		return hub.timeLoneEvents(ctx, func(i int) error {
			if _, err := prices.Put(ctx, keyName(prices.scattered(i)), prices.values.at(keys+i)); err != nil {
				return err
			}
			change := <-watcher.Updates() // the channel closes when ctx ends
			if change == nil {
				return errors.New("the change did not arrive")
			}
			return prices.values.check(keys+i, change.Value())
		})
	}
}

// watchCopy waits until this hub's edge has all keys of the bucket, and watches them for changes.
func (e *env) watchCopy(ctx context.Context, keys int) (jetstream.KeyWatcher, error) {
	js, err := e.far.publisher()
	if err != nil {
		return nil, err
	}
	if e.peer == peerNATS {
		if err := e.awaitFar(ctx); err != nil {
			return nil, err
		}
		mirror := &jetstream.StreamSource{Name: bucketName, Domain: "hub"}
		if _, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: bucketName, Mirror: mirror}); err != nil {
			return nil, err
		}
	}
	err = rig.Retry(ctx, func(ctx context.Context) error {
		have, _, err := rig.StreamLast(ctx, js.Conn(), bucketStream)
		if err == nil && have != uint64(keys) {
			return fmt.Errorf("it has %d of %d keys", have, keys)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	kv, err := js.KeyValue(ctx, bucketName)
	if err != nil {
		return nil, err
	}
	return kv.WatchAll(ctx, jetstream.UpdatesOnly())
}
