// Package deliver applies a hub's `deliver`. Package node/deliver publishes the stored messages. This one tells it what
// only a hub knows, and finds the settings that would let messages miss their subscribers or bridges.
package deliver

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/hub/host"
	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/base/subject"
	"petiole/internal/config"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/accounts"
	"petiole/node/deliver"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/live"
	"petiole/sync/transfer"
)

// reviewExportsEvery is how often a hub with `deliver` compares the edges' live entries with their reported exports.
const reviewExportsEvery = 5 * time.Second

// Feature applies a node's `deliver`. The node's lock orders its changes.
type Feature struct {
	host.Idle
	room        *host.Call[*deliver.Query, deliver.Answer]
	undelivered undeliveredExports

	host    *host.Host
	imports []deliver.Spec // those of a site's imports
	stopped bool
	cancel  context.CancelFunc // ends the goroutines; nil until they run
	review  func()             // starts reviewExports, once
	running sync.WaitGroup
}

// New returns the feature. Its deliverers start with the first call of SetImports.
func New(h *host.Host) *Feature {
	d := &Feature{host: h, undelivered: undeliveredExports{host: h, reloaded: lifecycle.NewSignal()}}
	d.room = host.NodeCall(h, roomService, host.Infallible(d.answerRoom))
	return d
}

// Problems implements [host.Feature].
func (d *Feature) Problems() health.List { return d.undelivered.conditions() }

// SetImports names the imports that a site delivers. The site calls it at the start, also without any.
func (d *Feature) SetImports(specs []deliver.Spec) {
	d.imports = specs
	d.Reload()
}

// Reload implements [host.Feature].
func (d *Feature) Reload() {
	h := d.host
	if h.Engine == nil || d.stopped {
		return
	}
	specs := slices.Clone(d.imports)
	for _, c := range h.Config().Deliver {
		spec := d.specOf(c)
		if slices.ContainsFunc(d.imports, func(s deliver.Spec) bool { return s.Stream == spec.Stream }) { // a stream has one deliverer
			h.Log.Warn("head office's plan delivers this import, so its entry in `deliver` has no effect; remove that entry", "stream", c.Stream)
			continue
		}
		specs = append(specs, spec)
	}
	h.Deliverers.Apply(specs)
	if h.Ready() != 0 && len(h.Config().Deliver) > 0 {
		h.Deliverers.AwaitFill()
		h.Deliverers.Retry()
	}
	d.undelivered.apply(h.Config())
	if d.cancel == nil {
		ctx, cancel := context.WithCancel(context.Background())
		d.cancel = cancel
		d.review = sync.OnceFunc(func() { d.running.Go(func() { d.reviewExports(ctx) }) })
		d.running.Go(func() { d.undelivered.keepStarts(ctx) })
	}
	if len(specs) > 0 {
		d.review()
	}
}

func (d *Feature) reviewExports(ctx context.Context) {
	for retry.Sleep(ctx, reviewExportsEvery) {
		if l := d.host.Listener(); l != nil {
			l.Live.NoteExports(l.Hub.Fleet(time.Now()))
		}
	}
}

// Stop implements [host.Feature].
func (d *Feature) Stop() {
	d.stopped = true
	if d.cancel != nil {
		d.cancel()
	}
	d.running.Wait()
}

func (d *Feature) specOf(c config.Delivery) deliver.Spec {
	h := d.host
	spec := deliver.Spec{
		Stream: accounts.StreamOf(c.Account, c.Stream), Subjects: c.Subjects,
		Check: func(cfg *api.StreamConfig) error { return checkDelivery(h, c, cfg) },
		// The right to export is no right to make the hub's clients publish.
		Confine:        func(header []byte) []byte { return live.ConfineResponse(header, func([]byte) bool { return false }) },
		FromHub:        func(cfg *api.StreamConfig) bool { return h.Config().Joined() && cfg.MirrorsHub() },
		Misdated:       (&edgeClocks{host: h, account: c.Account}).misdated,
		CheckBridges:   checkBridgesOf(h, c),
		AskNodes:       d.askRoom,
		MayBeElsewhere: h.Streams().Leaders() != nil,
		Mismatch:       (&subjectCheck{host: h, Delivery: c}).mismatch,
		Findings:       []deliver.Finder{newPrefixCheck(h, c).findings, newTypoCheck(h, c).findings},
	}
	spec.Queues = c.QoS == 1 || spec.CheckBridges != nil
	return spec
}

func checkDelivery(h *host.Host, c config.Delivery, cfg *api.StreamConfig) error {
	const twice = "so subscribers would get two copies"
	switch {
	case subject.AnyOverlap(cfg.Subjects, c.Subjects):
		return fmt.Errorf("it captures the delivered subjects itself (%s overlaps %s), %s: give it other subjects, because exports need none",
			strings.Join(cfg.Subjects, " "), strings.Join(c.Subjects, " "), twice)
	case cfg.RePublish != nil && subject.AnyOverlap([]string{cfg.RePublish.Destination}, c.Subjects):
		return fmt.Errorf("it republishes on the delivered subjects, %s: remove its republish", twice)
	case cfg.MirrorsHub():
		for _, l := range h.Config().LinkSettings().Live {
			if !l.IsUp() && subject.AnyOverlap(subject.Intersection(c.Subjects, []string{l.Subject()}), []string{l.HubSubject()}) {
				return fmt.Errorf("the live entry %q brings the same messages, %s: remove that entry at head office", l.String(), twice)
			}
		}
	}
	return nil
}

// Answerable returns targets whose delivered exports wait for the live link; see [answerableTargets].
func (d *Feature) Answerable(targets transfer.Targets, l *live.Hub) transfer.Targets {
	return answerableTargets{targets, d.host, l}
}

// answerableTargets opens a delivered export once live messages can reach its edge. A subscriber may answer the first message
// of a backlog at once, as a Sparkplug host asks for a rebirth.
type answerableTargets struct {
	transfer.Targets
	host *host.Host
	live *live.Hub
}

// answerableWithin limits that wait.
const answerableWithin = 3 * time.Second

// Open implements [transfer.Targets].
func (s answerableTargets) Open(ctx context.Context, id *auth.Identity, o *frame.Offer) (transfer.Target, error) {
	s.live.NoteOffer(id, o)
	if s.host.Config().Deliver.Overlaps(id.Account, o.To, ">") {
		ctx, cancel := context.WithTimeout(ctx, answerableWithin)
		defer cancel()
		s.live.AwaitInterest(ctx, id)
		s.host.SettleInterest(ctx, id.Account, o.To)
	}
	return s.Targets.Open(ctx, id, o)
}

// edgeClocks judges the timestamps of an account's edges for one deliverer.
type edgeClocks struct {
	host    *host.Host
	account string
	asked   time.Time
	wrong   map[string]bool // by the edge's name
}

// misdated is [deliver.Spec.Misdated].
func (c *edgeClocks) misdated(edge string, stamped time.Time) bool {
	if time.Since(c.asked) > time.Second {
		report, _ := c.host.Fleet()
		c.asked, c.wrong = time.Now(), map[string]bool{}
		for i := range report.Edges {
			if e := &report.Edges[i]; e.Account == c.account && e.Conditions.Has(health.ClockWrong, health.HubClockWrong) {
				c.wrong[e.Name] = true
			}
		}
	}
	var invited registry.Device // stays zero for an edge with a login
	if registry := c.host.Registry(); registry != nil {
		invited, _ = registry.Device(edge)
	}
	return c.wrong[edge] || stamped.Before(invited.Joined)
}
