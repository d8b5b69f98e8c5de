package company

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
)

var domainsKind = kind{
	"domains", "home=hub|shop styles=pull|pull|push|entry|pull,push|push,entry group=yes|no replicated=yes|no",
	func() activity { return &domains{} },
}

// ackWait is that of all consumers of jobs.
const ackWait = 25 * time.Second

// domains gives jobs to workers at the other end of the link. The stream JOBLIST is at the hub, or at
// each shop: that is its home. The laws are in domains_laws_test.go.
type domains struct {
	c         *company
	options   args
	atHub     bool
	paths     *paths
	queues    []*queue
	withdrawn map[shopRight]*setting[bool]
	crews     []*crew

	mu      sync.Mutex // guards the following, their elements, and the queues
	jobs    []*job
	workers []*taker
	pulls   []*pull
	calls   []*call
	byID    map[int]*job
	lapsed  []*machine // the shops that have ever lost a right
}

// shopRight names one of the two things that a shop's jobs need. At the hub these are hub_api and the
// right to publish. At a shop they are manage in the plan, and the owner's consent.
type shopRight struct {
	shop *machine
	name string // "plan" or "other"
}

// queue is a durable consumer. It is created over the link.
type queue struct {
	name    string
	style   string   // "pull", "push" to an inbox, or push through an "entry"
	shop    *machine // nil for the hub's pull consumer, which all shops share
	created time.Time
}

type job struct {
	*message
	queue      *queue
	stored     time.Time // zero without an acknowledgement
	seq        uint64
	waited     time.Time // the job was not delivered before
	delivered  time.Time // the job was delivered by then; may be never
	deliveries []*delivery
}

type delivery struct {
	to        *taker
	when      time.Time
	attempt   uint64
	confirmed bool // the consumer has answered the acknowledgement
}

// crew keeps one worker after another at a machine.
type crew struct {
	queue  *queue
	at     *machine
	leave  func()
	worker *taker // the latest; guarded by mu
}

// taker is one connection of a worker.
type taker struct {
	stay
	queue      *queue
	shop       *machine // whose link it uses
	client     *client
	sub        *nats.Subscription
	stalls     []stay
	deliveries []*delivery
}

func (w *taker) String() string {
	return fmt.Sprintf("the worker for %s at %s since %s", w.queue.name, w.at.Name, w.from.Format("15:04:05.000"))
}

// pull is a pull request.
type pull struct {
	by            *taker
	sent, expires time.Time
	ended         string // how the consumer has ended it, or ""
}

// call is a request for the stream's info.
type call struct {
	from, shop  *machine
	sent, ended time.Time
	err         error
}

func (d *domains) verbs() []verb {
	const queue = "style=first|first|last shop=SHOP"
	return []verb{
		{"assign", 10, queue + " count=1|3|20 every=0s|4ms|300ms size=0|0|0|20000", d.assign},
		{"hire", 6, queue + " hub=HUB|FAR batch=1|10|100 expires=30s|4s inbox=literal|wildcard", d.hire},
		{"dismiss", 5, "worker=0|1|2 how=close|unsubscribe", d.dismiss},
		{"stall-worker", 1, "worker=0|1|2 for=3s|15s", d.stall},
		{"withdraw-jetstream", 2, "shop=SHOP right=plan|other for=20s|1s|8s|40s", d.withdraw},
		{"ask-jetstream", 2, "shop=SHOP hub=HUB|FAR", d.ask},
	}
}

func (d *domains) configure(c *company, options args) {
	d.c, d.options, d.atHub = c, options, options["home"] == "hub"
	d.withdrawn, d.byID = map[shopRight]*setting[bool]{}, map[int]*job{}
	for _, shop := range c.shops {
		d.withdrawn[shopRight{shop, "plan"}], d.withdrawn[shopRight{shop, "other"}] = new(setting[bool]), new(setting[bool])
		for style := range strings.SplitSeq(options["styles"], ",") {
			if !d.atHub || style != "pull" {
				d.queues = append(d.queues, &queue{name: style + "-" + shop.Name, style: style, shop: shop})
			} else if shop == c.shops[0] {
				d.queues = append(d.queues, &queue{name: style, style: style})
			}
		}
	}
}

var jobRights = []string{"$JS.API.CONSUMER.CREATE.JOBLIST.>", "$JS.API.CONSUMER.MSG.NEXT.JOBLIST.>", "$JS.API.STREAM.INFO.JOBLIST"}

func (d *domains) open() {
	d.paths = watchPaths(d.c)
	for _, shop := range d.c.shops {
		e := registry.Edit{Manage: new(true), Prefix: new(shop.Name)}
		entry := plan.Live{Up: "feed.>"}
		if d.atHub {
			e.Manage, e.HubAPI, entry = nil, new(true), plan.Live{Down: "feed.>"}
			e.Entries.Extra.Publish.Allow = append([]string{shop.Name + ".feed.>"}, jobRights...)
		}
		if strings.Contains(d.options["styles"], "entry") {
			e.Entries.Live = []plan.Live{entry}
		}
		d.c.editPlan(shop, e)
	}
	d.createStreams()
	d.c.sleep(transit)
	d.hire(args{"style": "first", "shop": d.c.shops[0].Name, "hub": d.c.hubs[0].Name, "batch": "10", "expires": "30s"})
}

// home returns a machine that has the stream of a shop's queue.
func (d *domains) home(shop *machine) *machine {
	if d.atHub {
		return d.c.hub()
	}
	return shop
}

func (d *domains) homes(shop *machine) []*machine {
	if d.atHub {
		return d.c.hubs
	}
	return []*machine{shop}
}

// api returns the prefix of the home's API at the other end.
func (d *domains) api(shop *machine) string {
	if d.atHub {
		return "$JS.hub.API"
	}
	return "$JS." + shop.Name + ".API"
}

func (d *domains) createStream(cl *client) error {
	cfg := jetstream.StreamConfig{Name: "JOBLIST", Subjects: []string{"joblist.>"}}
	if d.atHub && d.options.yes("replicated") {
		cfg.Replicas = len(d.c.hubs)
	}
	_, err := cl.js.CreateStream(cl.ctx, cfg)
	return err
}

func (d *domains) createStreams() {
	for _, shop := range d.c.shops {
		d.c.insist("create JOBLIST", func() error { return d.c.visit(d.home(shop), d.createStream) })
	}
}

func (d *domains) chosen(a args) (*queue, *machine) {
	styles, shop := strings.Split(d.options["styles"], ","), d.c.machine(a["shop"])
	style := styles[0]
	if a["style"] == "last" {
		style = styles[len(styles)-1]
	}
	return d.queues[slices.IndexFunc(d.queues, func(q *queue) bool { return q.style == style && (q.shop == nil || q.shop == shop) })], shop
}

func (d *domains) assign(a args) {
	q, _ := d.chosen(a)
	d.publish(q, a.number("count"), a.duration("every"), a.number("size"))
}

// publish stores jobs, and then looks at home whether the consumer has delivered them.
func (d *domains) publish(q *queue, count int, every time.Duration, size int) {
	home := d.home(q.shop)
	d.c.spawn(func() {
		d.c.visit(home, func(cl *client) error {
			if d.c.ever(d.homes(q.shop), replaced) {
				d.createStream(cl)
			}
			for range count {
				j := &job{message: d.c.message(home, "joblist."+q.name, size), queue: q, delivered: never}
				d.mu.Lock()
				j.waited, d.jobs, d.byID[j.id] = j.made, append(d.jobs, j), j
				d.mu.Unlock()
				ack, err := cl.js.Publish(cl.ctx, j.subject, j.payload, jetstream.WithRetryAttempts(0))
				if err != nil {
					return err
				}
				d.mu.Lock()
				j.stored, j.seq = time.Now(), ack.Sequence
				d.mu.Unlock()
				time.Sleep(every)
			}
			time.Sleep(transit / 4)
			return d.observe(cl, q)
		})
	})
}

func (d *domains) info(cl *client, q *queue) (*nats.ConsumerInfo, error) {
	return must(cl.JetStream()).ConsumerInfo("JOBLIST", q.name)
}

// observe narrows the times at which the queue's jobs were first delivered.
func (d *domains) observe(cl *client, q *queue) error {
	asked := time.Now()
	info, err := d.info(cl, q)
	if err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, j := range d.jobs {
		switch {
		case j.queue != q || j.stored.IsZero() || j.delivered != never:
		case j.seq <= info.Delivered.Stream:
			j.delivered = time.Now()
		case asked.After(j.waited):
			j.waited = asked
		}
	}
	return nil
}

// notice assigns jobs while something changes.
func (d *domains) notice(e *event) {
	for _, q := range d.queues {
		if len(d.crews) > 0 && (!e.at.isShop || q.shop == nil || q.shop == e.at) {
			d.publish(q, 6, 3*d.c.options.duration("delay"), 0)
		}
	}
}

func (d *domains) hire(a args) {
	q, shop := d.chosen(a)
	k := &crew{queue: q, at: d.c.machine(a["hub"])}
	if d.atHub {
		k.at = shop
	}
	k.leave = d.c.keep(k.at, appUser, func(cl *client) {
		w := &taker{stay: stayAt(k.at), queue: q, shop: shop, client: cl}
		d.mu.Lock()
		k.worker, d.workers = w, append(d.workers, w)
		d.mu.Unlock()
		d.work(w, a)
		d.mu.Lock()
		defer d.mu.Unlock()
		if w.until == never {
			w.until = time.Now()
		}
	})
	d.crews = append(d.crews, k)
}

// deliverSubject returns a push consumer's subject as the machine sees it.
func (q *queue) deliverSubject(at *machine) string {
	switch {
	case q.style == "push":
		return "_INBOX.joblist." + q.name
	case at.isShop:
		return "feed.jobs"
	}
	return q.shop.Name + ".feed.jobs"
}

// createConsumer creates the worker's consumer, unless its home has it.
func (d *domains) createConsumer(w *taker) error {
	q, began := w.queue, time.Now()
	d.mu.Lock()
	exists := d.exists(q, began)
	d.mu.Unlock()
	if exists {
		return nil
	}
	cfg := jetstream.ConsumerConfig{Durable: q.name, FilterSubject: "joblist." + q.name, AckWait: ackWait}
	js, err := must(jetstream.NewWithAPIPrefix(w.client.Conn, d.api(w.shop))), error(nil)
	if q.style == "pull" {
		_, err = js.CreateOrUpdateConsumer(w.client.ctx, "JOBLIST", cfg)
	} else {
		if cfg.DeliverSubject, cfg.DeliverGroup = q.deliverSubject(d.home(w.shop)), d.group(q); cfg.DeliverGroup == "" {
			cfg.FlowControl, cfg.IdleHeartbeat = true, 10*time.Second
		}
		_, err = js.CreateOrUpdatePushConsumer(w.client.ctx, "JOBLIST", cfg)
	}
	if err != nil {
		d.c.logf("%v cannot create its consumer: %v", w, err)
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.exists(q, began) && !d.c.during(began, time.Now(), d.homes(q.shop), restored, replaced) {
		q.created = time.Now()
	}
	return nil
}

// exists reports whether the consumer was surely there from then until now. The caller holds mu.
func (d *domains) exists(q *queue, then time.Time) bool {
	return !q.created.IsZero() && !q.created.After(then) && !d.c.during(q.created, time.Now(), d.homes(q.shop), restored, replaced) &&
		!d.orphaned(q, q.created, time.Now())
}

// orphaned reports whether a push consumer's shop was replaced more often in that time than the consumer
// follows (docs/reference/link.md, "JetStream domains").
func (d *domains) orphaned(q *queue, from, until time.Time) bool {
	list := slices.DeleteFunc(d.c.eventsOf(replaced), func(e *event) bool { return e.at != q.shop || e.until.Before(from) || e.until.After(until) })
	return q.style != "pull" && len(list) > 16
}

func (d *domains) group(q *queue) string {
	if q.style != "pull" && d.options.yes("group") {
		return "workers"
	}
	return ""
}

// work takes jobs until the client ends, or the worker has unsubscribed.
func (d *domains) work(w *taker, a args) {
	cl, q := w.client, w.queue
	receipts, subject := cl.NewInbox()+".", cl.NewInbox()
	_, err := cl.Subscribe(receipts+"*", func(m *nats.Msg) {
		d.mu.Lock()
		defer d.mu.Unlock()
		if m.Header.Get("Status") == "" && len(m.Data) == 0 {
			w.deliveries[must(strconv.Atoi(strings.TrimPrefix(m.Subject, receipts)))].confirmed = true
		}
	})
	if q.style != "pull" {
		subject = q.deliverSubject(w.at)
	} else if a["inbox"] == "wildcard" {
		subject += ".*"
	}
	got := make(chan string, 1000) // the status of each message
	sub, subErr := cl.QueueSubscribe(subject, d.group(q), func(m *nats.Msg) {
		status := m.Header.Get("Status")
		if status == "" {
			d.take(w, m, receipts)
		} else if flow := m.Reply + m.Header.Get("Nats-Consumer-Stalled"); flow != "" {
			cl.Publish(flow, nil)
		}
		select {
		case got <- status:
		default:
		}
	})
	d.mu.Lock()
	w.sub = sub
	d.mu.Unlock()
	for n := 0; errors.Join(err, subErr, cl.ctx.Err()) == nil; n++ {
		if !sub.IsValid() || d.createConsumer(w) != nil || q.style != "pull" || !d.pull(w, a, strings.Replace(subject, "*", strconv.Itoa(n), 1), got) {
			cl.wait(3 * time.Second)
		}
	}
}

// pull sends a pull request, and reports whether it has ended in the usual way.
func (d *domains) pull(w *taker, a args, reply string, got chan string) bool {
	for len(got) > 0 {
		<-got
	}
	cl, batch := w.client, a.number("batch")
	p := &pull{by: w, sent: time.Now(), expires: time.Now().Add(a.duration("expires"))}
	request := fmt.Appendf(nil, `{"batch":%d,"expires":%d}`, batch, a.duration("expires"))
	cl.PublishRequest(d.api(w.shop)+".CONSUMER.MSG.NEXT.JOBLIST."+w.queue.name, reply, request)
	for late := time.After(a.duration("expires") + handover); p.ended == ""; {
		select {
		case p.ended = <-got:
			if batch--; batch == 0 && p.ended == "" {
				p.ended = "full"
			}
		case <-late:
			p.ended = "silent"
		case <-cl.ctx.Done():
			return false
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.pulls = append(d.pulls, p)
	return p.ended == "full" || p.ended == "408"
}

// metadata parses the reply subject of a delivery. One that an edit of manage has overtaken is wrapped: clients can
// parse it "only if the edge has a domain" (sync/live/DESIGN.md, "Consumers across the link").
func (d *domains) metadata(w *taker, m *nats.Msg) (*nats.MsgMetadata, error) {
	unwrapped := &nats.Msg{Sub: m.Sub, Reply: m.Reply}
	if i := strings.Index(m.Reply, "$JS.ACK."); i > 0 && w.queue.style == "entry" && d.meetsEdit(w.shop) {
		unwrapped.Reply = m.Reply[i:]
	}
	return unwrapped.Metadata()
}

// meetsEdit reports whether an edit of manage may reach the shop now. One that was away or restored gets it late.
func (d *domains) meetsEdit(shop *machine) bool {
	d.mu.Lock()
	lapsed, now := slices.Contains(d.lapsed, shop), time.Now()
	d.mu.Unlock()
	return d.c.during(now.Add(-transit), now, []*machine{shop}, replanned, reloaded) ||
		lapsed && d.c.during(now.Add(-recovery), now, d.c.ends(shop), disturbances...)
}

// take records a delivery, and acknowledges it.
func (d *domains) take(w *taker, m *nats.Msg, receipts string) {
	known := d.c.identify(m.Data)
	meta, err := d.metadata(w, m)
	d.mu.Lock()
	defer d.mu.Unlock()
	if err != nil || known == nil || d.byID[known.id] == nil || d.byID[known.id].queue != w.queue || m.Subject != known.subject && w.queue.style != "entry" {
		d.c.report("domains", leaked("%v has got %.20q on %s, with the reply subject %q", w, m.Data, m.Subject, m.Reply))
		return
	}
	j, x := d.byID[known.id], &delivery{to: w, when: time.Now(), attempt: meta.NumDelivered}
	w.client.PublishRequest(m.Reply, receipts+strconv.Itoa(len(w.deliveries)), []byte("+ACK"))
	j.deliveries, w.deliveries = append(j.deliveries, x), append(w.deliveries, x)
}

func (d *domains) dismiss(a args) {
	if len(d.crews) == 0 {
		return
	}
	i := a.number("worker") % len(d.crews)
	k := d.crews[i]
	d.crews = slices.Delete(d.crews, i, i+1)
	d.mu.Lock()
	defer d.mu.Unlock()
	if w := k.worker; a["how"] == "unsubscribe" && w != nil && w.sub != nil && w.until == never {
		w.until = time.Now()
		w.sub.Unsubscribe()
		d.c.after(time.Minute, k.leave)
	} else {
		k.leave()
	}
}

func (d *domains) stall(a args) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.crews) == 0 {
		return
	}
	if w := d.crews[a.number("worker")%len(d.crews)].worker; w != nil {
		w.stalls = append(w.stalls, stay{w.at, time.Now(), time.Now().Add(a.duration("for"))})
		w.client.socket.Stall(a.duration("for"))
	}
}

func (d *domains) withdraw(a args) {
	r := shopRight{d.c.machine(a["shop"]), a["right"]}
	if d.withdrawn[r].now {
		return
	}
	d.mu.Lock()
	d.lapsed = append(d.lapsed, r.shop)
	d.mu.Unlock()
	d.setWithdrawn(r, true)
	since := time.Now()
	d.c.after(a.duration("for"), func() {
		d.checkStopped(r, since)
		d.setWithdrawn(r, false)
	})
}

func (d *domains) setWithdrawn(r shopRight, off bool) {
	d.withdrawn[r].set(off, func() {
		e := registry.Edit{Remove: off}
		switch {
		case r.name == "plan" && d.atHub:
			e.HubAPI = new(true)
		case r.name == "plan":
			e.Manage = new(true)
		case d.atHub:
			e.Entries.Extra.Publish.Allow = jobRights
		default:
			r.shop.set(linkBlock, "manage", map[bool]string{true: "manage: false"}[off])
			d.c.reload(r.shop)
			return
		}
		d.c.editPlan(r.shop, e)
	})
}

func (d *domains) ask(a args) {
	x := &call{from: d.c.machine(a["hub"]), shop: d.c.machine(a["shop"]), sent: time.Now()}
	if d.atHub {
		x.from = x.shop
	}
	d.c.spawn(func() {
		x.err = d.c.visit(x.from, func(cl *client) error {
			_, err := must(jetstream.NewWithAPIPrefix(cl.Conn, d.api(x.shop), jetstream.WithDefaultTimeout(handover))).Stream(cl.ctx, "JOBLIST")
			return err
		})
		d.mu.Lock()
		defer d.mu.Unlock()
		x.ended, d.calls = time.Now(), append(d.calls, x)
	})
}

// finish gives each queue a worker and one more job.
func (d *domains) finish() {
	d.c.insist("paths for jobs", d.paths.recovered)
	d.createStreams()
	for _, q := range d.queues {
		if !slices.ContainsFunc(d.crews, func(k *crew) bool { return k.queue == q }) {
			a := args{"style": "last", "shop": d.c.shops[0].Name, "hub": d.c.hubs[0].Name, "batch": "100", "expires": "30s"}
			if strings.HasPrefix(d.options["styles"], q.style) {
				a["style"] = "first"
			}
			if q.shop != nil {
				a["shop"] = q.shop.Name
			}
			d.hire(a)
		}
		d.publish(q, 1, 0, 0)
	}
}
