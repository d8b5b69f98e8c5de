package company

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
)

var rightsKind = kind{"rights", "role=reader|blind|service|fenced|hidden desk=HUB|FAR", func() activity { return &rights{} }}

// The users of this activity, besides the application's.
const (
	guestUser    = "guest"    // has narrow permissions in the main account
	strangerUser = "stranger" // has all permissions in the other account
)

// rights lets guests and strangers try whatever they can, while operators change what they may. Staff
// at each machine hears and answers three subjects, which cross each link in both directions:
//
//	open.x  by the plan
//	hr.x    by the plan, unless the shop's owner denies it
//	memo.x  by the shop's file, if the hub grants the right
//
// The laws are in rights_laws_test.go.
type rights struct {
	c       *company
	options args
	paths   *paths
	roles   map[*machine]*setting[*role]
	shared  map[*machine]*setting[string] // what the other account imports: "stream", "service" or ""
	barred  map[barrier]*setting[bool]
	started bool
	rushed  time.Time
	files   map[string]*message // the message of each stream; see rights_streams_test.go

	mu    sync.Mutex // guards the following, and their elements
	ears  []*ear
	notes []*note
	byID  map[int]*note
	seen  []sighting        // the reply subjects that clients have seen
	heard map[*message]bool // the messages of other activities that guests have got
}

// barrier names something that keeps a subject from a link: "deny", or the lack of the right to "publish"
// or to "subscribe".
type barrier struct {
	shop *machine
	name string
}

// role is a guest's permissions. An empty list of allowed subjects allows all.
type role struct {
	pubAllow, pubDeny, subAllow, subDeny []string
	responses                            bool
}

// A role that denies inboxes also denies those of mirrors and sources, because a delivery does not show its inbox.
var roles = map[string]*role{
	"reader":  {pubAllow: []string{"open.>"}, subAllow: []string{"open.>", "_GUEST.>"}},
	"blind":   {pubDeny: []string{">"}, subDeny: []string{"open.>", "hr.>", "memo.>", "_INBOX.>", "$JS.M.>", "$JS.S.>"}},
	"service": {subAllow: []string{"open.>", "memo.>"}, responses: true},
	"fenced":  {pubDeny: []string{"hr.>", "_INBOX.>"}, subDeny: []string{"hr.>", "_INBOX.>", "$JS.M.>", "$JS.S.>"}},
	"hidden":  {pubAllow: []string{"memo.>", "_PR_.>", "_GUEST.>"}, subAllow: []string{"*.x", "_PR_.>", "_GUEST.>"}, subDeny: []string{"memo.*"}},
	"trusted": {pubDeny: []string{"$JS.>"}},
}

func (r *role) String() string {
	side := func(key string, allow, deny []string) (text string) {
		for name, list := range map[string][]string{"allow": allow, "deny": deny} {
			if len(list) > 0 {
				text += fmt.Sprintf(`%s: ["%s"], `, name, strings.Join(list, `", "`))
			}
		}
		if text == "" {
			return ""
		}
		return key + " { " + text + "}, "
	}
	return side("publish", r.pubAllow, r.pubDeny) + side("subscribe", r.subAllow, r.subDeny) + fmt.Sprint("allow_responses: ", r.responses)
}

// ear is one connection. It has one subscription besides its inbox.
type ear struct {
	stay
	user, pattern, group string
	client               *client
	inbox                string
	asked                map[string]int // how often it has got each reply subject, less its answers
}

func (e *ear) String() string {
	return fmt.Sprintf("%s at %s (%q in the group %q, since %s)", e.user, e.at.Name, e.pattern, e.group, e.from.Format("15:04:05.000"))
}

// note is a request on one of the three subjects, or a message to a reply subject.
type note struct {
	*message
	by        *ear
	reply     string
	answers   *note // the request whose reply subject it uses, or nil
	invited   bool  // its client has got that request, and has not answered yet
	forged    bool  // its subject is no reply subject that its machine has made
	receipts  []receipt
	responses []*note
}

type receipt struct {
	by      *ear
	subject string
	inbox   bool // it has come through the client's inbox
	when    time.Time
}

type sighting struct {
	at      *machine
	reply   string
	request *note
}

func (r *rights) verbs() []verb {
	return []verb{
		{"say", 8, "at=ANY user=app|app|guest|stranger subject=open|hr|memo count=1|1|8 every=0s|20ms|400ms", r.say},
		{"eavesdrop", 8, "at=ANY user=guest|guest|guest|stranger to=>|>|*.x|open.>|hr.>|memo.x|_PR_.>|_PR_.>|_INBOX.>|seen group=none|none|desk for=20s|3s|1m", r.eavesdrop},
		{"reuse-reply-subject", 4, "at=same|same|same|ANY user=guest|guest|guest|app|stranger age=0|1|2|5 change=no|no|no|no|yes", r.reuse},
		{"read-files", 4, "shop=SHOP stream=FILES|FILES|FILES|SAFE by=pull|push|get", r.readFiles},
		{"purge-safe", 1, "shop=SHOP by=request|rollup|reply", r.purgeSafe},
		{"change-role", 5, "at=ANY role=reader|blind|service|fenced|hidden|trusted", r.changeRole},
		{"bar", 4, "shop=SHOP by=publish|subscribe|deny for=10s|100ms|3s|30s", r.bar},
		{"import-into-account", 2, "at=SHOP|hub1 what=stream|service|none", r.share},
	}
}

func (r *rights) configure(c *company, options args) {
	r.c, r.options, r.byID, r.heard = c, options, map[int]*note{}, map[*message]bool{}
	r.roles, r.shared, r.barred = map[*machine]*setting[*role]{}, map[*machine]*setting[string]{}, map[barrier]*setting[bool]{}
	for _, m := range c.machines() {
		r.roles[m], r.shared[m] = &setting[*role]{now: roles[options["role"]]}, new(setting[string])
		m.setUser(mainUsers, guestUser, r.roles[m].now.String())
		m.setUser(otherUsers, strangerUser, "")
		m.set(mainExports, "rights", `{ stream: "open.>" }, { service: "open.x" }`)
	}
	for _, shop := range c.shops {
		shop.set(liveList, "memo", `{ up: "memo.>" }, { down: "memo.>" }`)
		extra := &shop.rights.Extra
		extra.Publish.Allow, extra.Subscribe.Allow = append(extra.Publish.Allow, "memo.>"), append(extra.Subscribe.Allow, "memo.>")
		for _, name := range []string{"deny", "publish", "subscribe"} {
			r.barred[barrier{shop, name}] = new(setting[bool])
		}
	}
}

func (r *rights) open() {
	r.paths = watchPaths(r.c)
	for _, shop := range r.c.shops {
		e := registry.Edit{Prefix: new(""), HubAPI: new(true)}
		e.Entries.Extra.Publish.Allow = fileRights
		e.Entries.Live = []plan.Live{{Up: "open.>"}, {Down: "open.>"}, {Up: "hr.>"}, {Down: "hr.>"}}
		r.c.editPlan(shop, e)
	}
	r.createFiles()
	desk := r.c.machine(r.options["desk"])
	r.keep(desk, appUser, "*.x", "desk")
	for _, m := range append([]*machine{desk}, r.c.shops...) {
		r.keep(m, appUser, "*.x", "")
	}
	r.c.sleep(2 * transit)
	r.started = true
}

// exists reports whether the company has that user.
func (r *rights) exists(user string) bool { return user != strangerUser || r.c.options.yes("accounts") }

// attend records a client while work runs.
func (r *rights) attend(cl *client, e *ear, work func()) {
	e.client, e.inbox, e.asked = cl, cl.NewInbox()+".", map[string]int{}
	if e.user == guestUser {
		e.inbox = "_GUEST" + strings.TrimPrefix(e.inbox, "_INBOX")
	}
	r.mu.Lock()
	r.ears = append(r.ears, e)
	r.mu.Unlock()
	if e.pattern == "" {
		cl.Subscribe(e.inbox+"*", func(m *nats.Msg) { r.hear(e, m, true) })
	} else if e.group == "" {
		cl.Subscribe(e.pattern, func(m *nats.Msg) { r.hear(e, m, false) })
	} else { // under the same name, a guest would be a member of another activity's group
		cl.QueueSubscribe(e.pattern, "rights-"+e.group, func(m *nats.Msg) { r.hear(e, m, false) })
	}
	work()
	r.mu.Lock()
	defer r.mu.Unlock()
	e.until = time.Now()
}

func (r *rights) keep(at *machine, user, pattern, group string) (leave func()) {
	return r.c.keep(at, user, func(cl *client) {
		r.attend(cl, &ear{stay: stayAt(at), user: user, pattern: pattern, group: group}, func() { <-cl.ctx.Done() })
	})
}

// visit runs work with a new client, which then waits for answers.
func (r *rights) visit(at *machine, user string, work func(*ear)) {
	if !r.exists(user) {
		return
	}
	r.c.spawn(func() {
		if cl, err := r.c.connect(at, user); err == nil {
			defer cl.Close()
			e := &ear{stay: stayAt(at), user: user}
			r.attend(cl, e, func() {
				work(e)
				cl.wait(transit + time.Second)
			})
		}
	})
}

// publish sends a note. The caller holds mu.
func (r *rights) publish(n *note, subject string) {
	n.message = r.c.message(n.by.at, subject, 0)
	if n.answers == nil {
		n.reply = fmt.Sprint(n.by.inbox, n.id)
	} else {
		n.answers.responses = append(n.answers.responses, n)
		n.invited = n.by.asked[subject] > 0
	}
	r.notes, r.byID[n.id] = append(r.notes, n), n
	n.by.client.PublishMsg(&nats.Msg{Subject: subject, Reply: n.reply, Data: n.payload})
}

func (r *rights) hear(e *ear, m *nats.Msg, inbox bool) {
	known := r.c.identify(m.Data)
	r.mu.Lock()
	defer r.mu.Unlock()
	if known == nil {
		return
	}
	n := r.byID[known.id]
	if n == nil { // a stored file, or another activity's message
		if r.heard[known] = true; e.user == guestUser || e.user == strangerUser {
			r.notes = append(r.notes, &note{message: known, receipts: []receipt{{e, m.Subject, inbox, time.Now()}}})
		}
		return
	}
	n.receipts = append(n.receipts, receipt{e, m.Subject, inbox, time.Now()})
	if m.Reply == "" || n.answers != nil {
		return
	}
	r.seen = append(r.seen, sighting{e.at, m.Reply, n})
	if e.asked[m.Reply]++; e.group == "" && (e.user != appUser || e.at != n.from) {
		r.publish(&note{by: e, answers: n}, m.Reply)
		if e.asked[m.Reply]--; e.user == guestUser { // allow_responses permits only one
			r.publish(&note{by: e, answers: n}, m.Reply)
		}
	}
}

// overheard reports whether a guest has got another activity's message, or has subscribed to all inboxes
// in that time. Like any subscriber, it may have kept a consumer delivering (docs/reference/link.md, "JetStream domains").
func (c *company) overheard(m *message, from, until time.Time) bool {
	r, ok := c.activities["rights"].(*rights)
	if !ok {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.heard[m] || slices.ContainsFunc(r.ears, func(e *ear) bool {
		return (e.pattern == "_PR_.>" || e.pattern == "_INBOX.>" || e.pattern == ">") && e.user == guestUser &&
			!e.from.After(until) && !e.until.Before(from.Add(-transit))
	})
}

// mayOverhear reports whether an eavesdropper may have been a subscriber to a live message.
func (c *company) mayOverhear(b *bulletin) bool {
	r, ok := c.activities["rights"].(*rights)
	if !ok {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.ears, func(e *ear) bool {
		return e.pattern == ">" && !e.from.After(b.made) && !r.paths.reaching(e.at)(e.until).Before(b.made)
	})
}

func (r *rights) say(a args) {
	r.speak(r.c.machine(a["at"]), a["user"], []string{a["subject"]}, a.number("count"), a.duration("every"))
}

func (r *rights) speak(at *machine, user string, topics []string, count int, every time.Duration) {
	r.visit(at, user, func(e *ear) {
		for i := 0; i < count && e.client.ctx.Err() == nil; i++ {
			r.mu.Lock()
			r.publish(&note{by: e}, topics[i%len(topics)]+".x")
			r.mu.Unlock()
			e.client.wait(every)
		}
	})
}

// chatter makes staff and a guest use all subjects, at a machine and beyond a link.
func (r *rights) chatter(at *machine) {
	other, topics := r.c.shops[0], []string{"open", "hr", "memo"}
	if at.isShop {
		other = r.c.hub()
	}
	every := 2 * r.c.options.duration("delay")
	r.speak(at, appUser, topics, 6, every)
	r.speak(other, appUser, topics, 6, every)
	r.speak(at, guestUser, topics, 3, every)
}

func (r *rights) notice(e *event) {
	if r.started && time.Now().After(r.rushed) {
		r.rushed = time.Now().Add(20 * time.Millisecond)
		r.chatter(e.at)
	}
}

// sighted returns a reply subject that a client has seen.
func (r *rights) sighted(age int) (s sighting, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.seen) == 0 {
		return s, false
	}
	return r.seen[max(len(r.seen)-1-age, 0)], true
}

func (r *rights) eavesdrop(a args) {
	at, pattern := r.c.machine(a["at"]), a["to"]
	if s, ok := r.sighted(0); pattern == "seen" && ok {
		at, pattern = s.at, s.reply[:strings.LastIndex(s.reply, ".")]+".*"
	}
	if r.exists(a["user"]) {
		r.c.after(a.duration("for"), r.keep(at, a["user"], pattern, strings.TrimPrefix(a["group"], "none")))
		r.c.after(transit+time.Millisecond, func() {
			r.chatter(at)
			r.readFiles(args{"shop": r.c.shops[0].Name, "stream": "FILES", "by": "pull"})
		})
	}
}

// reuse publishes to a reply subject that another client has seen.
func (r *rights) reuse(a args) {
	s, ok := r.sighted(a.number("age"))
	if !ok {
		return
	}
	at, subject := s.at, s.reply
	if a["at"] != "same" {
		at = r.c.machine(a["at"])
	}
	wrapped := subject != s.request.reply
	if a.yes("change") && wrapped {
		subject = strings.Replace(subject, s.request.reply, "hr.x", 1)
	}
	r.visit(at, a["user"], func(e *ear) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.publish(&note{by: e, answers: s.request, forged: subject != s.reply || at != s.at && (at.isShop || s.at.isShop)}, subject)
	})
}

func (r *rights) changeRole(a args) {
	m, next := r.c.machine(a["at"]), roles[a["role"]]
	m.setUser(mainUsers, guestUser, next.String())
	r.roles[m].set(next, func() { r.c.reload(m) })
}

// share changes the other account's imports, at a shop or at all nodes.
func (r *rights) share(a args) {
	if !r.exists(strangerUser) {
		return
	}
	machines := []*machine{r.c.machine(a["at"])}
	if !machines[0].isShop {
		machines = slices.Concat(r.c.hubs, r.c.far)
	}
	imports := map[string]string{
		"stream":  `{ stream: { account: ` + mainAccount + `, subject: "open.>" } }`,
		"service": `{ service: { account: ` + mainAccount + `, subject: "open.x" } }`,
	}
	for _, m := range machines {
		m.set(otherImports, "rights", imports[a["what"]])
		r.shared[m].set(a["what"], func() { r.c.reload(m) })
	}
}

func (r *rights) bar(a args) {
	b := barrier{r.c.machine(a["shop"]), a["by"]}
	// Any deny also refuses manage, and the imports and exports of streams (docs/reference/access.md, "The edge's owner decides").
	if r.barred[b].now || b.name == "deny" && !r.c.only("sales", "live", "rights") {
		return
	}
	r.setBarred(b, true)
	r.c.after(a.duration("for"), func() { r.setBarred(b, false) })
	r.c.after(transit+time.Millisecond, func() { r.chatter(b.shop) })
}

func (r *rights) setBarred(b barrier, on bool) {
	r.barred[b].set(on, func() {
		e := registry.Edit{Remove: on}
		switch b.name {
		case "publish":
			e.Entries.Extra.Publish.Allow = []string{"memo.>"}
		case "subscribe":
			e.Entries.Extra.Subscribe.Allow = []string{"memo.>"}
		default:
			b.shop.set(linkBlock, "deny", map[bool]string{true: `deny: ["hr.x"]`}[on])
			r.c.reload(b.shop)
			return
		}
		r.c.editPlan(b.shop, e)
	})
}

func (r *rights) waiting() string { return "" }

// finish tries each subject again, when all is calm.
func (r *rights) finish() {
	r.c.insist("paths for notes", r.paths.recovered)
	r.c.sleep(2 * transit)
	for _, shop := range r.c.shops {
		r.chatter(shop)
	}
}
