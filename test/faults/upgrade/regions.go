//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// regions is three clusters that begin with the released hub. North has three nodes, and the streams. The only
// shop is in south, and keeps its released edge.
type regions struct {
	setup
	north, south, west *rig.Region
	shop               *rig.Site
	sold               int
}

// runRegions has the release as an edge, as a node, as the far cluster and as a third cluster.
func runRegions(ctx context.Context, s setup) error {
	all, err := rig.NewRegions(s.dir, s.old.Hub, map[string]int{"north": 3, "south": 1, "west": 1})
	if err != nil {
		return err
	}
	for _, r := range all {
		defer r.Close()
		if err := r.StartHubs(""); err != nil {
			return err
		}
	}
	r := &regions{setup: s, north: all["north"], south: all["south"], west: all["west"]}
	for _, step := range []struct {
		name     string
		region   *rig.Region
		upgraded []*rig.Node
		check    func(context.Context) error
	}{
		{"all are old", r.south, nil, r.open},
		{"the far cluster is old", r.south, r.south.Nodes, r.namesOldCluster},
		{"one of its nodes is old", r.north, r.north.Nodes[:2], r.waits},
		{"a third cluster is old", r.north, r.north.Nodes[2:], r.reachesButStays},
		{"only the edge is old", r.west, r.west.Nodes, r.moves},
	} {
		for _, n := range step.upgraded {
			step.region.Program = s.now.Hub
			err = errors.Join(err, n.Stop(rig.StopTimeout), step.region.Start(n))
		}
		if err == nil {
			err = step.check(ctx)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		fmt.Println("upgrade:", step.name)
	}
	return nil
}

func (r *regions) open(ctx context.Context) error {
	err := errors.Join(r.north.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		_, err1 := js.CreateStream(ctx, jetstream.StreamConfig{Name: arrived})
		_, err2 := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "PRICES"})
		return errors.Join(err1, err2)
	}), r.south.SetPrice(ctx, "2.00"))
	if err == nil {
		r.shop, err = r.south.OpenShop(ctx, r.old.Edge, shopName, "--export", "data.>="+arrived, "--import", "KV_PRICES")
	}
	if err != nil {
		return err
	}
	return errors.Join(awaitOutput(ctx, `lives in cluster "north"`, r.shop.EdgeCommand, "status"), r.sell())
}

func (r *regions) sell() error {
	r.sold += r.rows
	return publishNumbers(r.shop.EdgeURL(), r.rows)
}

// refuses waits until a request fails with an error that has the text. A success is final.
func refuses(ctx context.Context, at *rig.Region, text string, request func(context.Context, jetstream.JetStream) error) error {
	var accepted error
	err := at.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		err := request(ctx, js)
		if err == nil {
			accepted = fmt.Errorf("a request succeeds that must fail with %q", text)
		} else if strings.Contains(err.Error(), text) {
			return nil
		}
		return err
	})
	return errors.Join(err, accepted)
}

func (r *regions) namesOldCluster(ctx context.Context) error {
	return errors.Join(r.waits(ctx), awaitOutput(ctx, "cluster north: its edges are not listed, because it runs a version before 0.5", r.south.Command, "edges"),
		refuses(ctx, r.south, `cluster "north" does not report its tags: upgrade it`, func(ctx context.Context, js jetstream.JetStream) error {
			_, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "TAGGED", Placement: &jetstream.Placement{Tags: []string{"region:north"}}})
			return err
		}))
}

// waits restarts the edge, so that its status shows the answer to a new offer.
func (r *regions) waits(ctx context.Context) error {
	if err := errors.Join(r.shop.Edge.Stop(rig.StopTimeout), r.shop.StartEdge()); err != nil {
		return err
	}
	return errors.Join(awaitOutput(ctx, "upgrade all its nodes to 0.5", r.shop.EdgeCommand, "status"), r.stored(ctx, 0))
}

// stored waits until a client of the third cluster finds n messages.
func (r *regions) stored(ctx context.Context, n int) error {
	return r.west.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		msgs, _, err := rig.StreamLast(ctx, js.Conn(), arrived)
		if err == nil && msgs != uint64(n) {
			err = fmt.Errorf("the stream has %d messages, not %d", msgs, n)
		}
		return err
	})
}

func (r *regions) reaches(ctx context.Context) error {
	price := fmt.Sprint(r.sold)
	if err := errors.Join(r.sell(), r.west.SetPrice(ctx, price)); err != nil {
		return err
	}
	return errors.Join(r.stored(ctx, r.sold), r.south.AwaitPrice(ctx, price))
}

func (r *regions) reachesButStays(ctx context.Context) error {
	return errors.Join(r.reaches(ctx), refuses(ctx, r.north, "upgrade", func(ctx context.Context, js jetstream.JetStream) error {
		return r.south.RequestMove(ctx, js, arrived)
	}))
}

func (r *regions) moves(ctx context.Context) error {
	for _, to := range []*rig.Region{r.west, r.south} {
		if err := errors.Join(to.Take(ctx, arrived), to.Take(ctx, "KV_PRICES"), r.reaches(ctx)); err != nil {
			return err
		}
	}
	return errors.Join(awaitOutput(ctx, "", r.shop.EdgeCommand, "status", "--check"), awaitOutput(ctx, "", r.south.Command, "status", "--check"))
}
