package company

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/node/ops/admin"
)

var plantKind = kind{"plant", "short-queues=no|no|no|yes listeners=no|yes|yes", func() activity { return &plant{} }}

// plant lets MQTT devices hear each other on the topics plant/ZONE/a and plant/ZONE/b. The zones up and down
// are live entries. At each shop and at the hub, the stream PLANT captures plant/here/a.
// plant_laws_test.go has the model.
type plant struct {
	c       *company
	options args
	pool    *devicePool // its lock guards the following

	listeners []*device
	published map[*message]*publication
	rights    []readingRights
	purges    []span
	probes    []probe
}

// fitter is the user whose permissions change.
const fitter = "fitter"

// fitterRights has the permissions for each choice.
var fitterRights = map[string]string{
	"all":   "",
	"not-b": `subscribe { deny: ["plant.*.b"] }`,
	"a":     `subscribe { allow: ["plant.*.a"] }`,
	"none":  `subscribe { deny: [">"] }`,
}

// span is a period at one place.
type span struct {
	at          *machine
	from, until time.Time
}

// readingRights is a change of the fitter's permissions. The span is that of the reloads.
type readingRights struct {
	span
	choice string
}

// probe is a request or a consumer that has found a subscriber.
type probe struct {
	span
	kind, topic string
}

func (p *plant) verbs() []verb {
	const (
		listener = "at=ANY user=app|fitter window=0|0|2" + sessionParams
		filter   = " filter=plant/#|plant/#|plant/+/a|plant/+/b|plant/here/a|plant/up/#|plant/down/b|# qos=1|2|2|0"
		which    = "device=0|1|2|3|4|5"
		topic    = " zone=here|across"
	)
	return []verb{
		{"listen", 6, listener + filter, p.listen},
		{"share", 4, listener + " qos=1|2", p.share},
		{"add-filter", 2, which + filter, p.addFilter},
		{"remove-filter", 1, which, p.removeFilter},
		{"stall-device", 3, which + " for=5s|200ms|45s", p.stall},
		{"sleep-device", 5, which + " for=15s|0s|3s|1h goodbye=yes|no", p.sleep},
		{"retire-device", 1, which, p.retire},
		{"measure", 16, "at=ANY qos=1|2|2|0 count=2|6|20 size=0|0|0|20000 every=0s|5ms|700ms" + topic + sessionParams, p.measure},
		{"permit-fitter", 4, "at=ANY to=all|all|not-b|a|none", p.permit},
		{"probe", 4, "at=SHOP|HUB kind=request|push|pull|get" + topic, p.probe},
		{"purge-queue", 1, "at=SHOP|HUB really=yes|no|no", p.purge},
	}
}

func (p *plant) configure(c *company, options args) {
	p.c, p.options, p.published = c, options, map[*message]*publication{}
	settings := ""
	if options.yes("short-queues") {
		settings = "max_queued: 6"
	}
	p.pool = newDevicePool(c, "plant", settings)
	for _, m := range c.machines() {
		m.setUser(mainUsers, fitter, "")
	}
}

func (p *plant) open() {
	for _, shop := range p.c.shops {
		e := registry.Edit{Prefix: new("")}
		e.Entries.Live = []plan.Live{{Up: "plant.up.>"}, {Down: "plant.down.>"}}
		p.c.editPlan(shop, e)
	}
	for _, m := range p.c.places() {
		p.c.insist("create PLANT", func() error {
			return p.c.visit(m, func(cl *client) error {
				_, err := cl.js.CreateStream(cl.ctx, jetstream.StreamConfig{
					Name: "PLANT", Subjects: []string{"plant.here.a"}, Replicas: len(p.c.place(m)), AllowDirect: true,
				})
				return err
			})
		})
	}
	if p.options.yes("listeners") {
		for _, m := range p.c.places() {
			p.listen(args{"at": m.Name, "user": appUser, "window": "0", "version": "5", "persistent": "yes", "filter": "plant/#", "qos": "2"})
		}
	}
	p.c.insist("link the shops", func() error { return cmp.Or(p.c.linked(), p.pool.idle()) })
	p.c.sleep(2 * spread)
}

func (p *plant) notice(e *event) { p.pool.notice(e) }
func (p *plant) waiting() string { return p.pool.waiting() }

func (p *plant) finish() {
	p.pool.finish()
	for _, m := range p.c.machines() { // a group's backlog waits for a member that may read it
		if m.settings[mainUsers][fitter] != fmt.Sprintf("{ user: %q, password: %q }", fitter, fitter) {
			p.permit(args{"at": m.Name, "to": "all"})
		}
	}
}

// filter returns the step's filter. A subscriber to everything would answer for the absent clients of
// other activities.
func (p *plant) filter(a args) string {
	for name := range p.c.activities {
		if a["filter"] == "#" && name != "plant" && name != "sales" {
			return "plant/#"
		}
	}
	return a["filter"]
}

func (p *plant) listen(a args) { p.addListener(a, p.filter(a)) }

// share adds a member to the group of that QoS.
func (p *plant) share(a args) { p.addListener(a, "$share/qos"+a["qos"]+"/plant/#") }

func (p *plant) addListener(a args, filter string) {
	p.pool.Lock()
	defer p.pool.Unlock()
	d := p.pool.add(p.c.machine(a["at"]), a)
	d.user, d.window = a["user"], uint32(a.number("window"))
	d.subscribe(filter, uint8(a.number("qos")))
	p.listeners = append(p.listeners, d)
}

func (p *plant) addFilter(a args) {
	p.pool.with(p.listeners, a, func(d *device) {
		if !d.isMember() && !slices.ContainsFunc(d.subs, func(s *deviceSub) bool { return s.filter == p.filter(a) && s.left.IsZero() }) {
			d.subscribe(p.filter(a), uint8(a.number("qos")))
		}
	})
}

func (p *plant) removeFilter(a args) {
	p.pool.with(p.listeners, a, func(d *device) {
		if i := slices.IndexFunc(d.subs, func(s *deviceSub) bool { return s.ended.IsZero() }); i >= 0 {
			d.subs[i].ended = time.Now()
			d.sendSub(d.subs[i])
		}
	})
}

func (p *plant) stall(a args) {
	p.pool.with(p.listeners, a, func(d *device) { d.stall(a.duration("for")) })
}

func (p *plant) sleep(a args) {
	p.pool.with(p.listeners, a, func(d *device) { d.sleep(a.duration("for"), a.yes("goodbye")) })
}

// retire takes a device away, and removes its session.
func (p *plant) retire(a args) {
	var gone *device
	p.pool.with(p.listeners, a, func(d *device) {
		gone = d
		d.retire()
	})
	if gone == nil || !gone.persistent {
		return
	}
	request := admin.SessionRequest{ClientID: gone.id}
	if p.c.options.yes("accounts") {
		request.Account = mainAccount
	}
	p.c.insist("remove a session", func() error {
		err := gone.home.Do(admin.RemoveSessionCommand, request, &struct{}{})
		if err != nil && strings.Contains(err.Error(), "has no session") {
			return nil
		}
		return err
	})
	p.pool.Lock()
	defer p.pool.Unlock()
	for _, s := range gone.subs {
		if s.left.IsZero() {
			s.left = time.Now()
		}
	}
}

// zone returns the beginning of the step's subjects.
func (p *plant) zone(a args) string {
	switch {
	case a["zone"] == "here":
		return "plant.here."
	case p.c.machine(a["at"]).isShop:
		return "plant.up."
	}
	return "plant.down."
}

func (p *plant) measure(a args) {
	at := p.c.machine(a["at"])
	p.pool.send(at, a, func(i int) *publication {
		pub := &publication{message: p.c.message(at, p.zone(a)+[]string{"a", "b"}[i%2], a.number("size")), qos: uint8(a.number("qos"))}
		p.published[pub.message] = pub
		return pub
	})
}

// permit changes the fitter's permissions on all machines of a place.
func (p *plant) permit(a args) {
	change := readingRights{span{at: p.c.machine(a["at"]), from: time.Now()}, a["to"]}
	for _, m := range p.c.place(change.at) {
		m.setUser(mainUsers, fitter, fitterRights[change.choice])
		p.c.reload(m)
	}
	change.until = time.Now()
	p.pool.Lock()
	defer p.pool.Unlock()
	p.rights = append(p.rights, change)
}

func (p *plant) purge(a args) {
	if !a.yes("really") {
		return
	}
	p.purges = append(p.purges, p.c.purgeMQTT(p.c.machine(a["at"]), "$MQTT_msgs"))
}

// probe sends a request to a topic of the devices, or has JetStream deliver the stream PLANT there.
func (p *plant) probe(a args) {
	subject := p.zone(a) + "b"
	pr := probe{span{at: p.c.machine(a["at"]), from: time.Now()}, a["kind"], topicOf(subject)}
	p.c.spawn(func() {
		p.c.visit(pr.at, func(cl *client) error {
			if found, err := findsSubscriber(cl, pr.kind, subject); err != nil || !found {
				return err
			}
			pr.until = time.Now()
			p.pool.Lock()
			defer p.pool.Unlock()
			p.probes = append(p.probes, pr)
			return nil
		})
	})
}

// findsSubscriber reports whether the server has certainly acted as if subject had a subscriber.
func findsSubscriber(cl *client, kind, subject string) (bool, error) {
	const wait = 2 * time.Second
	switch kind {
	case "request":
		_, err := cl.Request(subject, nil, wait)
		return errors.Is(err, nats.ErrTimeout), nil
	case "get":
		return false, errors.Join(cl.PublishRequest("$JS.API.DIRECT.GET.PLANT.plant.here.a", subject, nil), cl.Flush())
	}
	cfg := &nats.ConsumerConfig{AckPolicy: nats.AckExplicitPolicy, MaxDeliver: 1, InactiveThreshold: time.Minute}
	if kind == "push" {
		cfg.DeliverSubject = subject
	}
	js := must(cl.JetStream())
	info, err := js.AddConsumer("PLANT", cfg)
	if err != nil {
		return false, err
	}
	defer js.DeleteConsumer("PLANT", info.Name)
	if kind == "pull" {
		if err := cl.PublishRequest("$JS.API.CONSUMER.MSG.NEXT.PLANT."+info.Name, subject, []byte("5")); err != nil {
			return false, err
		}
	}
	time.Sleep(wait)
	info, err = js.ConsumerInfo("PLANT", info.Name)
	return err == nil && info.Delivered.Consumer > 0, err
}
