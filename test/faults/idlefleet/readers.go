//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

const (
	changesPerSecond = 100
	// priceKeys is so large that no change replaces another before a slow edge has received it.
	priceKeys = 10_000
)

// readBucket runs the case "readers": many edges import one bucket that changes all the time. It
// measures the hub's CPU time, and how long a change takes until a watcher at each edge has it.
func (o options) readBucket(ctx context.Context, s *rig.Site) (err error) {
	if err := errors.Join(s.Prepare(), s.StartHub()); err != nil {
		return err
	}
	hub, err := nats.Connect(s.HubURL(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer hub.Close()
	js, err := jetstream.New(hub, jetstream.WithDefaultTimeout(rig.Patience))
	if err != nil {
		return err
	}
	if _, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "PRICES"}); err != nil {
		return err
	}
	shops, err := openShops(ctx, s, o.readers, "--import", "KV_PRICES")
	defer func() { err = errors.Join(err, closeShops(shops)) }()
	if err != nil {
		return err
	}
	changes := int(o.sample.Seconds()) * changesPerSecond
	delays := make(chan time.Duration, len(shops))
	if err := eachShop(ctx, shops, func(sh *shop) error { return sh.watchPrices(ctx, changes, delays) }); err != nil {
		return err
	}

	before, err := s.Hub.Usage()
	if err != nil {
		return err
	}
	began := time.Now()
	for i := range changes {
		time.Sleep(time.Until(began.Add(time.Duration(i) * time.Second / changesPerSecond)))
		if _, err := js.PublishAsync(fmt.Sprint("$KV.PRICES.", i%priceKeys), strconv.AppendInt(nil, time.Now().UnixNano(), 10)); err != nil {
			return err
		}
	}
	after, err := s.Hub.Usage()
	if err != nil {
		return err
	}
	cores := (after.CPU - before.CPU).Seconds() / time.Since(began).Seconds()
	var slowest time.Duration
	for i := range shops {
		select {
		case d := <-delays:
			slowest = max(slowest, d)
		case <-time.After(rig.Patience):
			return fmt.Errorf("only %d of %d edges have received all %d changes", i, len(shops), changes)
		}
	}
	most := 2 * time.Second
	if o.short {
		most = rig.StartTimeout // a busy disk may stall that long
	}
	return errors.Join(
		limit(fmt.Sprintf("the hub's CPU for %d changes a second and %d readers", changesPerSecond, len(shops)), 100*cores, 100, "% of a core"),
		limit("each change is at every edge after", slowest.Seconds(), most.Seconds(), "s"))
}

// watchPrices starts to watch the imported bucket. When the watcher has received n changes, it sends
// the longest of their delays.
func (sh *shop) watchPrices(ctx context.Context, n int, longest chan<- time.Duration) error {
	var slowest time.Duration
	js, err := sh.nc.JetStream()
	if err != nil {
		return err
	}
	return rig.Retry(ctx, func(context.Context) error { // the import appears a moment after the edge has started
		_, err := js.Subscribe("$KV.PRICES.>", func(m *nats.Msg) {
			sent, _ := strconv.ParseInt(string(m.Data), 10, 64) // a bad value shows as a delay of decades
			slowest = max(slowest, time.Since(time.Unix(0, sent)))
			if n--; n == 0 {
				longest <- slowest
			}
		}, nats.BindStream("KV_PRICES"), nats.OrderedConsumer())
		return err
	})
}
