//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

const (
	priceStream = "KV_PRICES"
	priceKey    = "$KV.PRICES.tea"
)

// pricing holds the state of the cases "imports", in which a hub is restored under an imported bucket.
type pricing struct {
	invited
	restore func() error // to the price "old"
}

func runImports(ctx context.Context, s setup) error {
	oldEdge, oldHub := rig.Programs{Edge: s.old.Edge, Hub: s.now.Hub}, rig.Programs{Edge: s.now.Edge, Hub: s.old.Hub}
	p := &pricing{invited: invited{site: &rig.Site{Dir: s.dir, Programs: s.old.Programs}}}
	if err := errors.Join(os.MkdirAll(s.dir, 0o755), p.site.Prepare()); err != nil {
		return err
	}
	defer p.site.Close()
	for _, step := range []struct {
		name     string
		programs rig.Programs
		run      func(context.Context) error
	}{
		{"an old edge imports an old hub's bucket", s.old.Programs, p.begin},
		{"a new hub reports that the old edge's copy goes back", oldEdge, p.goBack},
		{"the new edge protects its copy", s.now, p.protect},
		{"it keeps the copy when an old hub is restored", s.now, func(ctx context.Context) error { return p.hold(ctx, oldHub, s.old.version) }},
		{"the new hub accepts the stream", s.now, p.release},
		{"the old edge again, without protect", oldEdge, func(ctx context.Context) error { return p.change(ctx, "last") }},
	} {
		err := p.switchTo(step.programs)
		if err == nil {
			err = step.run(ctx)
		}
		if err != nil {
			return withLogs(fmt.Errorf("%s: %w", step.name, err), p.site)
		}
		fmt.Println("upgrade:", step.name)
	}
	return nil
}

func (p *pricing) begin(ctx context.Context) error {
	if err := p.join(ctx); err != nil {
		return err
	}
	err := withJetStream(p.site.HubURL(), func(js nats.JetStreamContext) error {
		_, err := js.CreateKeyValue(&nats.KeyValueConfig{Bucket: "PRICES"})
		return err
	})
	if err := errors.Join(err, p.setImport(ctx), p.change(ctx, "old")); err != nil {
		return err
	}
	p.restore, err = newRestoring(p.site, "hub").hub.backUp(ctx)
	return err
}

func (p *pricing) goBack(ctx context.Context) error {
	if err := p.change(ctx, "new"); err != nil {
		return err
	}
	if out, err := p.site.HubCommand(ctx, "status", "--json"); err != nil || strings.Contains(out, "import_went_back") {
		return errors.Join(fmt.Errorf("after the upgrade alone, the status is %s", out), err)
	}
	return errors.Join(p.restore(), p.awaitPrice(ctx, "old"), awaitOutput(ctx, "have gone back with it: "+shopName, p.site.HubCommand, "status"))
}

func (p *pricing) protect(ctx context.Context) error {
	return errors.Join(p.change(ctx, "new"), p.setImport(ctx, "--protect"), awaitOutput(ctx, "(protect)", p.site.EdgeCommand, "plan"))
}

// hold starts the old hub only after the restore. Before that, its plan would rightly end the protection.
func (p *pricing) hold(ctx context.Context, oldHub rig.Programs, v version) error {
	remedy := "hub edges accept"
	if v < v05 {
		remedy = "a hub before 0.5"
	}
	p.site.Programs = oldHub
	return errors.Join(p.restore(), awaitOutput(ctx, remedy, p.site.EdgeCommand, "status"), p.awaitPrice(ctx, "new"))
}

func (p *pricing) release(ctx context.Context) error {
	if err := awaitOutput(ctx, "hub edges accept", p.site.HubCommand, "status"); err != nil {
		return err
	}
	_, err := p.site.HubCommand(ctx, "edges", "accept", "*", "--import", priceStream)
	return errors.Join(err, p.awaitPrice(ctx, "old"), awaitOutput(ctx, "accept", p.site.HubCommand, "edges", "history"),
		p.setImport(ctx, "--protect=false", "--force"), awaitOutput(ctx, priceStream+"\n", p.site.EdgeCommand, "plan"))
}

// setImport repeats its command, because the hub may not know of the edge's upgrade yet.
func (p *pricing) setImport(ctx context.Context, flags ...string) error {
	return awaitOutput(ctx, "", p.site.HubCommand, append([]string{"edges", "set", shopName, "--import", priceStream}, flags...)...)
}

// change sets the price at the hub, and waits until the edge has it.
func (p *pricing) change(ctx context.Context, price string) error {
	return errors.Join(withJetStream(p.site.HubURL(), func(js nats.JetStreamContext) error {
		_, err := js.Publish(priceKey, []byte(price))
		return err
	}), p.awaitPrice(ctx, price))
}

func (p *pricing) awaitPrice(ctx context.Context, want string) error {
	return rig.Retry(ctx, func(context.Context) error {
		return withJetStream(p.site.EdgeURL(), func(js nats.JetStreamContext) error {
			m, err := js.GetLastMsg(priceStream, priceKey)
			if err == nil && string(m.Data) != want {
				err = fmt.Errorf("the edge's price is %q, want %q", m.Data, want)
			}
			return err
		})
	})
}
