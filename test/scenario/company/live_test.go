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

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/sync/live"
)

var liveKind = kind{
	"live", "topics=alarm,cmd|alarm|cmd|task|chat|news,alarm|task,chat entries=plan|plan|file hub=HUB|FAR standing=yes|yes|yes|no asks=yes|no",
	func() activity { return &liveTraffic{} },
}

// topic is a kind of live subject, and the entries that each shop has for it. Its subjects are NAME.a.x
// and NAME.b.x.
type topic struct {
	name                          string
	up, down, broadcast, prefixed bool
}

var liveTopics = []*topic{
	{name: "alarm", up: true, prefixed: true},
	{name: "cmd", down: true, prefixed: true},
	{name: "task", down: true},
	{name: "news", broadcast: true},
	{name: "chat", up: true, down: true},
}

// liveFilters maps the choices of the parameter "subjects" to the end of a pattern.
var liveFilters = map[string]string{"all": ">", "a": "a.>", "star": "*.x", "none": ""}

// liveTraffic publishes, requests and subscribes through live entries. Its laws are in live_laws_test.go.
type liveTraffic struct {
	c       *company
	options args
	topics  []*topic
	paths   *paths
	entries map[shopTopic]*setting[liveEntry]
	steady  []flow // the publishers that never stop
	stops   []func()
	rushed  time.Time                   // the end of the latest burst
	earlier map[shopTopic]live.Counters // the drops of a shop's former runs

	mu        sync.Mutex // guards the following, and their elements
	bulletins []*bulletin
	listeners []*listener
	byID      map[int]*bulletin
}

type shopTopic struct {
	shop  *machine
	topic *topic
}

type liveEntry struct {
	filter   string // "" without an entry
	priority plan.Priority
}

// flow is what one publisher sends. For a topic with a prefix, shop is the one that the prefix names.
type flow struct {
	shopTopic
	at   *machine
	asks bool
}

// bulletin is a live message.
type bulletin struct {
	*message
	flow
	kind     string // the second token of its subject
	sender   *stay
	refused  bool // the publisher has got "no responders"
	arrivals []hearing
	answers  []*listener
}

type hearing struct {
	to   *listener
	when time.Time
	nth  int // the listener has had that many messages before
}

// listener is one subscription. It answers each request.
type listener struct {
	stay
	id     int
	topic  *topic
	shop   *machine // the only prefix that it hears, or nil
	filter string
	group  string
	heard  int
}

func (l *listener) String() string {
	return fmt.Sprintf("listener %d (%s.%s in the group %q at %s since %s)", l.id, l.topic.name, l.filter, l.group, l.at.Name, l.from.Format("15:04:05.000"))
}

func (l *liveTraffic) verbs() []verb {
	const place = "topic=first|first|last shop=SHOP hub=HUB|FAR side=usual|usual|usual|other"
	return []verb{
		{"publish-live", 8, place + " count=1|10|60 every=0s|4ms|40ms|500ms size=0|0|0|6000 asks=yes|no", l.publish},
		{"subscribe-live", 8, place + " subjects=all|a|star group=none|none|desk|desk|crew for=1h|1h|15s|3s prefix=any|own", l.listen},
		{"edit-entry", 6, "topic=first|first|last shop=SHOP subjects=all|all|a|star|star|none priority=normal|normal|high", l.edit},
		{"crowd-entry", 1, place + " for=15s|1s|1m", l.crowd},
		{"reload-limits", 2, "at=ANY payload=1MB|512KB|2MB", l.reloadLimits},
	}
}

func (l *liveTraffic) configure(c *company, options args) {
	l.c, l.options = c, options
	l.entries, l.earlier, l.byID = map[shopTopic]*setting[liveEntry]{}, map[shopTopic]live.Counters{}, map[int]*bulletin{}
	for name := range strings.SplitSeq(options["topics"], ",") {
		l.topics = append(l.topics, liveTopics[slices.IndexFunc(liveTopics, func(t *topic) bool { return t.name == name })])
	}
	for _, st := range l.shopTopics() {
		l.entries[st] = new(setting[liveEntry])
		if options["entries"] != "file" {
			continue
		}
		for _, e := range st.plan(liveEntry{filter: ">"}) {
			right := &st.shop.rights.Extra.Subscribe
			if e.IsUp() {
				right = &st.shop.rights.Extra.Publish
			}
			right.Allow = append(right.Allow, e.HubSubject())
		}
	}
}

func (l *liveTraffic) shopTopics() (list []shopTopic) {
	for _, t := range l.topics {
		for _, shop := range l.c.shops {
			list = append(list, shopTopic{shop, t})
		}
	}
	return list
}

func (st shopTopic) prefix() string {
	if st.topic.prefixed {
		return st.shop.Name
	}
	return ""
}

func (st shopTopic) plan(e liveEntry) (list []plan.Live) {
	t, subject := st.topic, st.topic.name+"."+e.filter
	if t.up {
		list = append(list, plan.Live{Up: subject, Prefix: st.prefix()})
	}
	if t.down {
		list = append(list, plan.Live{Down: subject, Prefix: st.prefix()})
	}
	if t.broadcast {
		list = append(list, plan.Live{Broadcast: subject})
	}
	return list
}

func (l *liveTraffic) open() {
	l.paths = watchPaths(l.c)
	for _, st := range l.shopTopics() {
		l.setEntry(st, liveEntry{filter: ">"})
	}
	hub := l.c.machine(l.options["hub"])
	for _, st := range l.shopTopics() {
		first := st.shop == l.c.shops[0]
		if st.topic.up {
			l.steady = append(l.steady, flow{st, st.shop, l.options.yes("asks")})
		}
		if (st.topic.down || st.topic.broadcast) && (first || st.topic.prefixed) {
			l.steady = append(l.steady, flow{st, hub, l.options.yes("asks")})
		}
		if l.options.yes("standing") && st.topic.up && first {
			l.subscribe(hub, listener{topic: st.topic, filter: ">"})
		}
		if l.options.yes("standing") && (st.topic.down || st.topic.broadcast) {
			l.subscribe(st.shop, listener{topic: st.topic, filter: ">"})
		}
	}
	l.c.sleep(transit)
	for _, f := range l.steady {
		l.stops = append(l.stops, l.c.keep(f.at, appUser, func(cl *client) { l.send(cl, f, 10_000, time.Second, 0) }))
	}
}

func (l *liveTraffic) chosen(a args) shopTopic {
	t := l.topics[0]
	if a["topic"] == "last" {
		t = l.topics[len(l.topics)-1]
	}
	return shopTopic{l.c.machine(a["shop"]), t}
}

// place returns the shop or the hub's node of a step.
func (l *liveTraffic) place(a args, usuallyAtShop bool) *machine {
	if usuallyAtShop == (a["side"] == "usual") {
		return l.c.machine(a["shop"])
	}
	return l.c.machine(a["hub"])
}

func (l *liveTraffic) edit(a args) {
	l.setEntry(l.chosen(a), liveEntry{liveFilters[a["subjects"]], must(plan.ParsePriority(a["priority"]))})
}

func (l *liveTraffic) setEntry(st shopTopic, e liveEntry) {
	s := l.entries[st]
	switch old := s.now; {
	case old == e, old.filter == "" && e.filter == "":
	case l.options["entries"] == "file":
		text := ""
		for _, x := range st.plan(e) {
			text += fmt.Sprintf("{ %s: %q", x.Direction(), x.Subject())
			if x.Prefix != "" {
				text += ", prefix: " + x.Prefix
			}
			if e.priority == plan.High {
				text += ", priority: high"
			}
			text += " }\n"
		}
		if e.filter == "" {
			text = ""
		}
		st.shop.set(liveList, st.topic.name, text)
		s.set(e, func() { l.c.reload(st.shop) })
	default:
		edit := registry.Edit{Prefix: new(st.prefix()), Priority: &e.priority}
		if edit.Entries.Live = st.plan(e); e.filter == "" {
			edit.Entries.Live, edit.Priority, edit.Remove = st.plan(old), nil, true
		}
		s.set(e, func() { l.c.editPlan(st.shop, edit) })
	}
}

func (l *liveTraffic) reloadLimits(a args) {
	m := l.c.machine(a["at"])
	m.set(topLevel, "max_payload", "max_payload: "+a["payload"])
	l.c.reload(m)
}

// notice makes the steady publishers hurry, so that each step of a change meets a message.
func (l *liveTraffic) notice(e *event) {
	if e.at.isShop && (e.cause == stopped || e.cause == crashed) && e.at.running() {
		l.saveDrops(e.at)
	}
	if len(l.stops) == 0 || time.Now().Before(l.rushed) {
		return
	}
	const count = 40
	every := l.c.options.duration("delay") * 4 / 5
	l.rushed = time.Now().Add(count * every / 2)
	for _, f := range l.steady {
		if !e.at.isShop || e.at == f.shop || !f.topic.prefixed && !f.at.isShop {
			l.burst(f, count, every, 0)
		}
	}
}

func (l *liveTraffic) publish(a args) {
	st := l.chosen(a)
	l.burst(flow{st, l.place(a, st.topic.up), a.yes("asks")}, a.number("count"), a.duration("every"), a.number("size"))
}

func (l *liveTraffic) burst(f flow, count int, every time.Duration, size int) {
	l.c.spawn(func() {
		l.c.visit(f.at, func(cl *client) error {
			l.send(cl, f, count, every, size)
			return nil
		})
	})
}

// send publishes messages, and waits for their answers.
func (l *liveTraffic) send(cl *client, f flow, count int, every time.Duration, size int) {
	sender, inbox := new(stayAt(f.at)), cl.NewInbox()+"."
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		sender.until = time.Now()
	}()
	_, err := cl.Subscribe(inbox+"*", func(m *nats.Msg) {
		l.mu.Lock()
		defer l.mu.Unlock()
		id, _ := strconv.Atoi(strings.TrimPrefix(m.Subject, inbox))
		b := l.byID[id]
		if n, ok := strings.CutPrefix(string(m.Data), "listener "); ok {
			b.answers = append(b.answers, l.listeners[must(strconv.Atoi(n))])
		} else if m.Header.Get("Status") == "503" {
			b.refused = true
		}
	})
	for i := 0; i < count && err == nil; i++ {
		b := &bulletin{flow: f, kind: []string{"a", "b", "a"}[i%3], sender: sender}
		b.message = l.c.message(f.at, b.subjectAt(f.at), size)
		l.mu.Lock()
		l.bulletins, l.byID[b.id] = append(l.bulletins, b), b
		l.mu.Unlock()
		m := &nats.Msg{Subject: b.subject, Data: b.payload}
		if f.asks {
			m.Reply = inbox + strconv.Itoa(b.id)
		}
		err = errors.Join(cl.PublishMsg(m), cl.wait(every))
	}
	cl.wait(transit + time.Second)
}

// wait lets d pass, and fails as soon as the client ends.
func (cl *client) wait(d time.Duration) error {
	select {
	case <-time.After(d):
	case <-cl.ctx.Done():
	}
	return cl.ctx.Err()
}

func (b *bulletin) subjectAt(m *machine) string {
	subject := b.topic.name + "." + b.kind + ".x"
	if b.topic.prefixed && !m.isShop {
		return b.shop.Name + "." + subject
	}
	return subject
}

func (l *liveTraffic) listen(a args) {
	st := l.chosen(a)
	model := listener{topic: st.topic, filter: liveFilters[a["subjects"]], group: strings.TrimPrefix(a["group"], "none")}
	at := l.place(a, !st.topic.up)
	if a["prefix"] == "own" && st.topic.prefixed && !at.isShop {
		model.shop = st.shop
	}
	if leave := l.subscribe(at, model); a.duration("for") < time.Hour {
		l.c.after(a.duration("for"), leave)
	}
}

// crowd subscribes to more subjects than an entry announces one by one. No client publishes to them.
func (l *liveTraffic) crowd(a args) {
	st := l.chosen(a)
	at, prefix := l.place(a, !st.topic.up), st.topic.name
	if st.topic.prefixed && !at.isShop {
		prefix = st.shop.Name + "." + prefix
	}
	l.c.after(a.duration("for"), l.c.keep(at, appUser, func(cl *client) {
		for i := range 260 {
			cl.ChanSubscribe(fmt.Sprint(prefix, ".", i, ".x"), make(chan *nats.Msg))
		}
		<-cl.ctx.Done()
	}))
}

// subscribe keeps a listener like the model at a machine.
func (l *liveTraffic) subscribe(at *machine, model listener) (leave func()) {
	pattern := model.topic.name + "." + model.filter
	if model.shop != nil {
		pattern = model.shop.Name + "." + pattern
	} else if model.topic.prefixed && !at.isShop {
		pattern = "*." + pattern
	}
	return l.c.keep(at, appUser, func(cl *client) {
		x := new(model)
		l.mu.Lock()
		x.stay, x.id = stayAt(at), len(l.listeners)
		l.listeners = append(l.listeners, x)
		l.mu.Unlock()
		if _, err := cl.QueueSubscribe(pattern, x.group, func(m *nats.Msg) { l.hear(x, m) }); err == nil {
			<-cl.ctx.Done()
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		x.until = time.Now()
	})
}

func (l *liveTraffic) hear(x *listener, m *nats.Msg) {
	if strings.HasPrefix(m.Subject, "bulletin.") { // the pattern for all prefixes matches subjects of the activity copies
		return
	}
	known := l.c.identify(m.Data)
	l.mu.Lock()
	defer l.mu.Unlock()
	if known == nil || l.byID[known.id] == nil {
		l.c.report("live", doubled("%v has got %.20q on %s, which no client has published there", x, m.Data, m.Subject))
		return
	}
	b := l.byID[known.id]
	if m.Subject != b.subjectAt(x.at) || b.asks != (m.Reply != "") {
		l.c.report("live", leaked("%v has got %v on %s, with the reply subject %q", x, b, m.Subject, m.Reply))
	}
	b.arrivals = append(b.arrivals, hearing{x, time.Now(), x.heard})
	if x.heard++; b.asks {
		m.Respond(fmt.Append(nil, "listener ", x.id))
	}
}

func (l *liveTraffic) waiting() string { return "" }

// finish gives each shop its entries again. The steady publishers go on until all paths are calm, so the
// laws cover their last messages.
func (l *liveTraffic) finish() {
	for _, st := range l.shopTopics() {
		l.setEntry(st, liveEntry{filter: ">"})
	}
	l.c.insist("live paths", l.paths.recovered)
	l.c.sleep(2*transit + time.Second)
	for _, stop := range l.stops {
		stop()
	}
	l.stops = nil
	l.c.sleep(handover)
}
