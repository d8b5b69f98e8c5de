package company

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
)

var copiesKind = kind{
	"copies", "kind=source|source|mirror of=EAST|WEST|import|hub|all|all filter=no|no|yes hub=none|source|mirror from=NEWS|EAST|WEST|import replicated=yes|no",
	func() activity { return &copies{} },
}

// copies runs mirrors and sources. Each shop has the stream EAST, the work queue WEST, and an import of
// the hub's stream NEWS. Its stream COPY copies one of these, or NEWS through the hub's domain, or "all"
// beside subjects of its own. The shop exports COPY to a stream of the hub. The hub's DIGEST copies NEWS,
// or a stream of the first shop through its domain. A filter selects only the subjects that end with "a".
type copies struct {
	c       *company
	options args
	news    *origin
	digest  *copyStream // or nil
	shops   map[*machine]*branch
	alarms  []*message // the schedules, each of which fires once
}

// copyStream is a mirror, or a stream with sources. It is the origin of the messages on its own subjects.
type copyStream struct {
	*origin
	inputs   []*origin
	filtered bool
	imported *imported // the import that stands for an input, or nil
}

// branch is the streams of one shop.
type branch struct {
	east, west  *origin
	imported    *imported // or nil
	copy        *copyStream
	exportTo    string
	bare        bool        // streams may be missing
	lagged      []time.Time // when a backup began while the export had a backlog
	unfurnished []time.Time // when a backup of new hardware began that may lack the streams
	links       []span      // for each backup, from the link's start until the backup's; from is zero without a settled link
}

// copyItem is a message, or what its schedule has fired.
type copyItem struct {
	*message
	fired bool
}

func (k *copies) verbs() []verb {
	return []verb{
		{"post-news", 8, "via=HUB" + burst, func(a args) { k.news.burst(k.c.machine(a["via"]), a, "bulletin.a", "bulletin.b") }},
		{"post-local", 12, "at=SHOP to=EAST|WEST|COPY" + burst, k.postLocal},
		{"set-alarm", 2, "at=SHOP to=EAST|NEWS in=2s|0s|15s", k.setAlarm},
		{"purge-origin", 1, "at=SHOP to=EAST|NEWS", func(a args) { k.originOf(a).purge(">") }},
		{"save-or-restore-stream", 6, "at=SHOP to=NEWS|EAST|COPY|COPY|WEST|DIGEST" + snapshotParams, k.saveOrRestore},
		{"edit-news", 1, "at=SHOP max=0|0|8000 priority=normal|low paused=no|no|yes", k.editImport},
	}
}

func (k *copies) configure(c *company, options args) {
	k.c, k.options, k.shops = c, options, map[*machine]*branch{}
	k.news = c.hubOrigin(jetstream.StreamConfig{Name: "NEWS", Subjects: []string{"bulletin.>"}, AllowMsgSchedules: true}, options.yes("replicated"))
	for _, shop := range c.shops {
		k.shops[shop] = k.configureShop(shop)
	}
}

func (k *copies) configureShop(shop *machine) *branch {
	local := func(cfg jetstream.StreamConfig) *origin { return &origin{c: k.c, at: []*machine{shop}, cfg: cfg} }
	b := &branch{
		east:     local(jetstream.StreamConfig{Name: "EAST", Subjects: []string{"east.>"}, AllowMsgSchedules: true, Compression: jetstream.S2Compression}),
		west:     local(jetstream.StreamConfig{Name: "WEST", Subjects: []string{"west.>"}, Retention: jetstream.WorkQueuePolicy}),
		copy:     &copyStream{origin: local(jetstream.StreamConfig{Name: "COPY"}), filtered: k.options.yes("filter")},
		exportTo: "FROM_" + shop.Name, bare: true,
	}
	kind, of := k.options["kind"], k.options["of"]
	if of == "all" {
		kind, b.copy.cfg.Subjects = "source", []string{"copy.>"}
	}
	if of == "EAST" || of == "all" {
		b.copy.add(kind, b.east, nil)
	}
	if of == "WEST" || of == "all" {
		b.copy.add(kind, b.west, nil)
	}
	if of == "import" || of == "all" || k.options["from"] == "import" {
		b.imported = k.news.importTo(shop, "")
	}
	if of == "import" || of == "all" {
		b.copy.imported = b.imported
		b.copy.add(kind, k.news, nil)
	}
	if of == "hub" {
		shop.rights.Extra.Read = append(shop.rights.Extra.Read, plan.Import{Stream: "NEWS"})
		b.copy.add(kind, k.news, &jetstream.ExternalStream{APIPrefix: "$JS.hub.API"})
	}
	shop.rights.Exports = append(shop.rights.Exports, plan.Export{Stream: "COPY", To: b.exportTo})
	shop.rights.Streams = append(shop.rights.Streams, b.exportTo)
	return b
}

func (s *copyStream) add(kind string, input *origin, external *jetstream.ExternalStream) {
	s.inputs = append(s.inputs, input)
	source := &jetstream.StreamSource{Name: input.cfg.Name, External: external}
	if s.filtered {
		source.FilterSubject = input.subject("a")
	}
	if kind == "mirror" {
		s.cfg.Mirror = source
	} else {
		s.cfg.Sources = append(s.cfg.Sources, source)
	}
}

func (k *copies) open() {
	k.c.insist("create NEWS", k.news.create)
	k.c.insist("create the shops' streams", k.furnish)
	if kind := k.options["hub"]; kind != "none" {
		k.openDigest(kind, k.options["from"])
	}
}

func (k *copies) openDigest(kind, from string) {
	k.digest = &copyStream{origin: k.c.hubOrigin(jetstream.StreamConfig{Name: "DIGEST"}, k.options.yes("replicated")), filtered: k.options.yes("filter")}
	shop := k.c.shops[0]
	b, domain := k.shops[shop], &jetstream.ExternalStream{APIPrefix: "$JS." + shop.Name + ".API"}
	switch {
	case from == "NEWS" || k.c.activities["domains"] != nil: // that activity decides about manage
		k.digest.add(kind, k.news, nil)
	case from == "import":
		k.digest.imported = b.imported
		k.digest.add(kind, k.news, domain)
	case from == "WEST" && !slices.Contains(b.copy.inputs, b.west):
		k.digest.add(kind, b.west, domain)
	default:
		k.digest.add(kind, b.east, domain)
	}
	if k.digest.imported != nil || k.digest.inputs[0] != k.news {
		k.c.editPlan(shop, registry.Edit{Manage: new(true)})
	}
	k.c.insist("create DIGEST", k.digest.create)
}

// furnish creates the streams that new hardware lacks.
func (k *copies) furnish() (all error) {
	for _, shop := range k.c.shops {
		if b := k.shops[shop]; b.bare {
			err := errors.Join(b.east.create(), b.west.create(), b.copy.create())
			b.bare, all = err != nil, errors.Join(all, err)
		}
	}
	return all
}

// originOf returns the stream that "to" names. It falls back on one that the shop's copy reads.
func (k *copies) originOf(a args) *origin {
	k.furnish()
	b := k.shops[k.c.machine(a["at"])]
	all := append([]*origin{k.news, b.copy.origin}, b.copy.inputs...)
	if k.digest != nil {
		all = append(all, k.digest.origin, k.digest.inputs[0])
	}
	if i := slices.IndexFunc(all, func(o *origin) bool { return o.cfg.Name == a["to"] }); i >= 0 {
		return all[i]
	}
	return b.copy.inputs[0]
}

// subject returns one of the stream's subjects.
func (o *origin) subject(last string) string {
	return strings.TrimSuffix(o.cfg.Subjects[0], ">") + last
}

func (k *copies) postLocal(a args) {
	o := k.originOf(a)
	if len(o.cfg.Subjects) == 0 {
		o = k.shops[k.c.machine(a["at"])].copy.inputs[0]
	}
	o.burst(o.host(), a, o.subject("a"), o.subject("b"))
}

func (k *copies) setAlarm(a args) {
	o := k.originOf(a)
	if !o.cfg.AllowMsgSchedules {
		return
	}
	at := o.host()
	x, due := k.c.message(at, o.subject(fmt.Sprint("alarm.", len(k.alarms))), 0), time.Now().Add(at.Clock+a.duration("in"))
	k.alarms = append(k.alarms, x)
	header := nats.Header{"Nats-Schedule": {"@at " + due.UTC().Format(time.RFC3339Nano)}, "Nats-Schedule-Target": {o.subject("rung")}}
	k.c.spawn(func() { k.c.visit(at, func(cl *client) error { return o.publish(cl, x, header) }) })
}

func (k *copies) saveOrRestore(a args) {
	shop, o := k.c.machine(a["at"]), k.originOf(a)
	if b := k.shops[shop]; o == b.copy.origin {
		b.noteBackup()
	}
	o.saveOrRestore(a)
}

func (k *copies) editImport(a args) {
	if im := k.shops[k.c.machine(a["at"])].imported; im != nil {
		im.edit("", a)
	}
}

// noteBackup records whether the export has a backlog now, and since when the shop is linked.
func (b *branch) noteBackup() {
	if lag, err := b.backlog(); lag > 0 || err != nil {
		b.lagged = append(b.lagged, time.Now())
	}
	link := span{until: time.Now()}
	if shop := b.copy.host(); shop.running() {
		if st, err := shop.Status(); err == nil && st.Hub != nil && st.Hub.Connected && link.until.Sub(st.Hub.Since) > spread {
			link.from = st.Hub.Since
		}
	}
	b.links = append(b.links, link)
}

// mayNotKnow reports whether the backup of r may be from before the shop has learned of z, a rollback at the hub.
func (b *branch) mayNotKnow(r, z rollback) bool {
	return !z.until.Before(r.from) || slices.ContainsFunc(b.links, func(link span) bool {
		return link.until.Equal(r.from) && (link.from.IsZero() || !z.alone && !z.until.Before(link.from))
	})
}

func (b *branch) backlog() (uint64, error) { return b.copy.host().backlog(b.exportTo) }

func (k *copies) notice(e *event) {
	k.news.notice(e)
	if k.digest != nil {
		k.digest.notice(e)
	}
	b := k.shops[e.at]
	if b == nil {
		return
	}
	if e.cause == backedUp {
		b.noteBackup()
		if b.bare && k.c.ever([]*machine{e.at}, replaced) {
			b.unfurnished = append(b.unfurnished, e.from)
		}
	}
	b.east.notice(e)
	b.west.notice(e)
	b.bare = b.copy.notice(e) || b.bare
	if b.imported != nil {
		b.imported.notice(e)
	}
}

// all lists the copies.
func (k *copies) all() (list []*copyStream) {
	for _, shop := range k.c.shops {
		list = append(list, k.shops[shop].copy)
	}
	if k.digest != nil {
		list = append(list, k.digest)
	}
	return list
}

func (k *copies) waiting() (work string) {
	k.furnish()
	for _, s := range k.all() {
		if !s.host().running() || k.c.during(time.Now(), time.Now(), k.c.shops, limited) || s.imported != nil && s.imported.planned().Schedule != "" {
			continue
		}
		if _, err := k.checkCopy(s); errors.As(err, new(violation)) {
			work += err.Error() + "; "
		}
		if b := k.shops[s.host()]; b != nil {
			if lag, _ := b.backlog(); lag > 0 {
				work += fmt.Sprintf("%d messages wait for %s; ", lag, b.exportTo)
			}
		}
	}
	return work
}

func (k *copies) finish() {
	k.c.insist("create the shops' streams", k.furnish)
	for _, shop := range k.c.shops {
		if im := k.shops[shop].imported; im != nil {
			im.finish()
		}
	}
	for _, s := range k.all() {
		for _, o := range append(slices.Clone(s.inputs), s.origin) {
			if len(o.cfg.Subjects) > 0 {
				o.publishLast(o.subject("a"))
			}
		}
	}
}

func (k *copies) check() error {
	for _, s := range k.all() {
		places, err := k.checkCopy(s)
		if b := k.shops[s.host()]; err == nil && b != nil {
			err = k.checkExport(b, places)
		}
		if err != nil {
			return fmt.Errorf("%s at %s: %w", s.cfg.Name, s.host().Name, err)
		}
	}
	return nil
}

// index returns the sequences of each item.
func (k *copies) index(stored []*jetstream.RawStreamMsg) map[copyItem][]uint64 {
	places := map[copyItem][]uint64{}
	for _, raw := range stored {
		item := copyItem{k.c.identify(raw.Data), raw.Header.Get("Nats-Scheduler") != ""}
		places[item] = append(places[item], raw.Sequence)
	}
	return places
}

// expected returns the items that the copies of o must have, with their sequences in o. It also checks
// that each alarm has fired once.
func (k *copies) expected(o *origin) (map[copyItem][]uint64, error) {
	stored, err := o.read()
	if err != nil {
		return nil, err
	}
	has, want := k.index(stored), map[copyItem][]uint64{}
	due, err := o.due(stored)
	for _, p := range due {
		item := copyItem{message: p.message}
		if slices.Contains(k.alarms, p.message) {
			item.fired = true
			if n := len(has[item]); n > 1 {
				return nil, doubled("%v has fired %d times", p, n)
			} else if n == 0 && k.c.ever(o.at, clockLeap) { // docs/reference/schedules.md, "When the clock is set"
				continue
			} else if n == 0 {
				return nil, vanished("%v has not fired", p)
			}
		}
		want[item] = has[item]
	}
	return want, err
}

// checkCopy compares a copy with its origins, and returns the places of its items.
func (k *copies) checkCopy(s *copyStream) (map[copyItem][]uint64, error) {
	stored, err := s.read()
	if err != nil {
		return nil, err
	}
	places := k.index(stored)
	for item, seqs := range places {
		switch o := s.originOf(item.message); {
		case o == nil:
			return nil, doubled("the message %d is from none of its origins", seqs[0])
		case o != s.origin && !s.selects(item):
			return nil, leaked("%v has passed the filter", item)
		case len(seqs) > 1 && !s.mayRepeat(o, item):
			return nil, doubled("%v is at %v", item, seqs)
		}
	}
	if stopped, err := s.stopped(); stopped || err != nil {
		return places, err
	}
	if _, err := s.due(stored); err != nil {
		return nil, err
	}
	for _, o := range s.inputs {
		want, err := k.expected(o)
		if err == nil {
			err = s.compare(o, want, places)
		}
		if err != nil {
			return nil, err
		}
	}
	return places, nil
}

func (s *copyStream) selects(item copyItem) bool {
	return !s.filtered || strings.HasSuffix(item.subject, ".a")
}

// overtook reports whether the stream from which s reads o has gone back without s, at some time
// after since.
func (s *copyStream) overtook(o *origin, since time.Time) bool {
	if im := s.imported; im != nil && im.origin == o && im.shop != s.at[0] && s.c.during(since, time.Now(), []*machine{im.shop}, restored, replaced) {
		return true
	}
	together := len(s.at) == 1 && s.at[0] == o.at[0] && (s.at[0].isShop || s.imported == nil)
	return o.wentBack(func(r rollback) bool { return !since.After(r.until) && (r.alone || !together) })
}

// originOf returns the stream to which m was published, or nil.
func (s *copyStream) originOf(m *message) *origin {
	for _, o := range append(slices.Clone(s.inputs), s.origin) {
		if m != nil && o.postOf(m).message != nil {
			return o
		}
	}
	return nil
}

// mayRepeat reports whether the origin may have had an item in two histories. A restore brings back an
// alarm that has fired, what a work queue has delivered, and what an earlier restore had removed. A source
// knows the last, unless it has gone back itself. An import knows four histories (docs/reference/imports.md, docs/reference/mirrors.md).
func (s *copyStream) mayRepeat(o *origin, item copyItem) bool {
	p := o.postOf(item.message)
	if item.fired || o.cfg.Retention == jetstream.WorkQueuePolicy {
		return s.overtook(o, p.made)
	}
	histories := 1
	if im := s.imported; im != nil && o == im.origin && im.shop != s.at[0] {
		return s.c.during(p.made, time.Now(), []*machine{im.shop}, restored, replaced) || o.undone(p) && len(o.history()) > 1
	} else if im != nil && o == im.origin && len(s.history()) == 0 {
		histories = 4
	} else if len(s.history()) == 0 {
		return false
	}
	return o != s.origin && o.undone(p) && len(o.history()) > histories
}

// stopped reports whether a mirror has stopped. That needs an origin that has gone back, and a status
// that says so (docs/reference/mirrors.md).
func (s *copyStream) stopped() (stopped bool, _ error) {
	if s.cfg.Mirror == nil {
		return false, nil
	}
	for _, m := range s.at {
		st, err := m.Status()
		if err != nil {
			return false, err
		}
		for _, t := range st.Troubles() {
			stopped = stopped || strings.Contains(t.Text, s.cfg.Name) && strings.Contains(t.Text, "the mirror has stopped")
		}
	}
	if o := s.inputs[0]; stopped && !s.overtook(o, time.Time{}) && (len(o.history()) == 0 || len(s.history()) < 2) {
		return true, stuck("the mirror has stopped without a cause")
	}
	return stopped, nil
}

// compare demands that the copy has what the origin o must give it, in the same order.
func (s *copyStream) compare(o *origin, want, places map[copyItem][]uint64) error {
	var order [][2]uint64 // the sequences in the origin and in the copy
	for item, seqs := range want {
		got := places[item]
		switch {
		case !s.selects(item):
		case len(got) == 0 && len(seqs) == 0 && s.wentBack(func(r rollback) bool { return !item.made.After(r.until) }):
			// The work queue has given it to the copy before that went back.
		case len(got) == 0:
			return vanished("%v is missing", item)
		case len(seqs) == 0:
		case s.cfg.Mirror != nil && got[0] != seqs[0]:
			return doubled("%v is at %d, and at %d in the origin", item, got[0], seqs[0])
		case o.cfg.Retention == jetstream.WorkQueuePolicy:
			return stuck("%v is copied, but stays in the work queue", item)
		case !o.undone(o.postOf(item.message)) && !item.fired:
			order = append(order, [2]uint64{seqs[0], got[0]})
		}
	}
	slices.SortFunc(order, func(a, b [2]uint64) int { return int(a[0]) - int(b[0]) })
	if !slices.IsSortedFunc(order, func(a, b [2]uint64) int { return int(a[1]) - int(b[1]) }) {
		return doubled("the order differs from that of %s: %v", o.cfg.Name, order)
	}
	return nil
}

// checkExport demands that the hub has each item of a shop's copy once.
func (k *copies) checkExport(b *branch, places map[copyItem][]uint64) error {
	stored, err := k.c.read(k.c.hub(), b.exportTo)
	if err != nil {
		return err
	}
	atHub := k.index(stored)
	for item, seqs := range places {
		if len(atHub[item]) == 0 {
			return vanished("%v at %d is not in %s", item, seqs[0], b.exportTo)
		}
	}
	var surplus uint64
	for item, seqs := range atHub {
		o := b.copy.originOf(item.message)
		switch {
		case o == nil:
			return doubled("%s %d is from none of the origins", b.exportTo, seqs[0])
		case len(seqs) == 1 || b.copy.mayRepeat(o, item) || b.sendsAgain(item):
		case item.fired && firesAgain(o, item.message):
		case !b.lacksProof(o, item) && !k.lostSchedule(b, item, atHub, places):
			return doubled("%v is in %s at %v", item, b.exportTo, seqs)
		default:
			surplus++
		}
	}
	ledger, err := k.c.ledger(b.copy.host(), b.exportTo)
	switch {
	case err != nil:
		return err
	case ledger.Waiting > 0:
		return stuck("%d messages wait for %s", ledger.Waiting, b.exportTo)
	case surplus > 0 && ledger.PossibleDuplicates.Msgs == 0 && !k.c.ever(k.c.hubs, restored):
		return hidden("%s has %d messages twice, but the ledger says %v", b.exportTo, surplus, ledger.Details())
	case ledger.Lost.Total().Msgs > 0 && len(b.copy.history()) == 0:
		return doubled("%s lacks nothing, but the ledger says %v", b.exportTo, ledger.Details())
	}
	return nil
}

// firesAgain reports whether o was restored from a backup in which the alarm may have been waiting (docs/reference/schedules.md).
func firesAgain(o *origin, alarm *message) bool {
	const latest = 15*time.Second + spread // see the verb set-alarm
	return o.wentBack(func(r rollback) bool {
		late := o.c.troubled(alarm.made.Add(-recovery), r.from, o.at...) || o.c.ever(o.at, clockLeap)
		return !alarm.made.After(r.from) && (r.from.Sub(alarm.made) < latest || late)
	})
}

// sendsAgain reports whether the export has started over with another stream of the same name, or was
// restored from a backup with a backlog (docs/reference/nats-server.md, "By snapshot"; docs/reference/backup.md, "Restore").
func (b *branch) sendsAgain(item copyItem) bool {
	return b.copy.wentBack(func(r rollback) bool {
		startedOver := b.copy.wentBack(func(z rollback) bool { return z.from.IsZero() && !z.until.Before(r.from) && !z.until.After(r.until) })
		return startedOver && !item.made.After(r.until) ||
			!item.made.After(r.from) && slices.ContainsFunc(b.lagged, r.from.Equal) ||
			!item.made.After(r.from) && b.copy.c.fetchedAgain(b.copy.host(), item.message, r.from, r.until) ||
			b.copy.c.during(item.made, item.made.Add(time.Second), b.copy.at, backedUp)
	})
}

// lacksProof reports whether a restored copy may have been unable to tell that the hub has an item,
// because its origin was away, rebuilt or had lost messages, a mirror's item was under way, or a later stream sent it
// (docs/reference/backup.md, "Restore").
func (b *branch) lacksProof(o *origin, item copyItem) bool {
	const wait = 30 * time.Second
	c := b.copy.c
	return b.copy.wentBack(func(r rollback) bool {
		away := c.during(r.until.Add(1), r.until.Add(wait), append(c.ends(b.copy.host()), o.at...), lineCut, lineSlow, diskSlow, diskFull, stopped, crashed, revoked, limited) ||
			b.copy.imported != nil && b.copy.imported.had(r.from, func(e importEdit) bool { return e.MaxBytes > 0 || e.Schedule != "" })
		underWay := r.alone && b.copy.cfg.Mirror != nil && r.until.Sub(item.made) < time.Second
		replaced := !r.alone && (slices.ContainsFunc(b.unfurnished, r.from.Equal) ||
			b.copy.wentBack(func(z rollback) bool { return z.alone && !z.until.Before(r.from) && !z.until.After(r.until) }))
		rebuilt := b.copy.imported != nil && o == b.copy.imported.origin && o.wentBack(func(z rollback) bool { return b.mayNotKnow(r, z) })
		return !item.made.After(r.until) && (away || underWay || replaced || rebuilt || o.purged(item.message) || o.wentBack(func(lost rollback) bool { return !lost.until.Before(item.made) }))
	})
}

// lostSchedule reports whether a restored mirror lacks a schedule that the hub has from it. The origin
// removes a schedule when it fires, so the hub's batch no longer proves the item (docs/reference/backup.md, "Restore").
func (k *copies) lostSchedule(b *branch, item copyItem, atHub, places map[copyItem][]uint64) bool {
	return b.copy.cfg.Mirror != nil && slices.ContainsFunc(k.alarms, func(alarm *message) bool {
		schedule := copyItem{message: alarm}
		return len(atHub[schedule]) > 0 && len(places[schedule]) == 0 &&
			b.copy.wentBack(func(r rollback) bool { return !alarm.made.After(r.until) && !item.made.After(r.until) })
	})
}
