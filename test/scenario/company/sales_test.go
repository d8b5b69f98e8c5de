package company

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

var salesKind = kind{"sales", "keep=no|yes prefix=no|yes replicated=yes|no", func() activity { return &sales{} }}

// sales exports the subjects pos.> of all shops to the hub's stream SALES.
type sales struct {
	c       *company
	options args
	paused  map[*machine]bool // the shop's plan has a schedule
	known   []knownBacklog
	lagged  map[*event]bool // the export had a backlog when this backup began

	mu      sync.Mutex // guards the following
	sold    []*sale
	removed map[*machine]time.Time // the shop's unsent sales from before then may be gone
}

// knownBacklog is the number of a shop's sales that the hub showed as waiting when the shop was restored.
type knownBacklog struct {
	shop    *machine
	at      time.Time
	waiting uint64
}

// sale is a message that a till has published.
type sale struct {
	*message
	acked  time.Time // zero without an acknowledgement
	stream string
	seq    uint64
}

func (s *sales) verbs() []verb {
	return []verb{
		{"sell", 20, "at=SHOP count=1|5|20 size=0|0|0|20000 every=0s|5ms|700ms", s.sell},
		{"edit-export", 3, "at=SHOP priority=normal|high|low paused=no|no|yes", s.edit},
		{"create-tills", 1, "at=SHOP retention=limits|interest max=0|0|8", s.createStream},
		{"purge-sales", 1, "at=SHOP stream=EXPORT_SALES|TILLS delete=no|no|yes", s.purge},
	}
}

func (s *sales) configure(c *company, options args) {
	s.c, s.options, s.paused, s.removed = c, options, map[*machine]bool{}, map[*machine]time.Time{}
	s.lagged = map[*event]bool{}
}

func (s *sales) open() {
	cfg := jetstream.StreamConfig{Name: "SALES", Compression: jetstream.S2Compression}
	if s.options.yes("replicated") {
		cfg.Replicas = len(s.c.hubs)
	}
	s.c.insist("create SALES", func() error {
		return s.c.visit(s.c.hub(), func(cl *client) error {
			_, err := cl.js.CreateStream(cl.ctx, cfg)
			return err
		})
	})
	for _, shop := range s.c.shops {
		s.edit(args{"at": shop.Name, "priority": "normal"})
	}
	s.c.insist("link the shops", s.c.linked)
}

func (s *sales) edit(a args) {
	shop := s.c.machine(a["at"])
	e := registry.Edit{Priority: new(must(plan.ParsePriority(a["priority"]))), Schedule: new(plan.Schedule), Prefix: new("")}
	e.Entries.Exports = []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}
	if s.options.yes("prefix") {
		e.Prefix = new(shop.Name)
	}
	if !s.options.yes("keep") {
		e.Keep = new(string(plan.NoKeep))
	}
	delete(s.paused, shop)
	if a.yes("paused") {
		s.paused[shop] = true
		e.Schedule = new(laterToday())
	}
	s.c.editPlan(shop, e)
}

// laterToday returns hours that no history reaches.
func laterToday() plan.Schedule {
	return plan.Schedule(time.Now().Add(11*time.Hour).Format("15:04-") + time.Now().Add(12*time.Hour).Format("15:04"))
}

func (s *sales) sell(a args) {
	shop := s.c.machine(a["at"])
	s.c.spawn(func() {
		s.c.visit(shop, func(cl *client) error {
			for i := range a.number("count") {
				sold := &sale{message: s.c.message(shop, fmt.Sprint("pos.till", i%2), a.number("size"))}
				ack, err := cl.js.Publish(cl.ctx, sold.subject, sold.payload, jetstream.WithRetryAttempts(0))
				if err == nil {
					sold.acked, sold.stream, sold.seq = time.Now(), ack.Stream, ack.Sequence
				}
				s.record(sold)
				if err != nil {
					return err
				}
				time.Sleep(a.duration("every"))
			}
			return nil
		})
	})
}

// record adds a sale. Other activities call it if they publish below pos.
func (s *sales) record(sold *sale) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sold = append(s.sold, sold)
}

// mayRemove permits counted losses among the shop's sales until then.
func (s *sales) mayRemove(shop *machine, until time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if until.After(s.removed[shop]) {
		s.removed[shop] = until
	}
}

// createStream lets an application's stream take the subjects over.
func (s *sales) createStream(a args) {
	shop := s.c.machine(a["at"])
	cfg := jetstream.StreamConfig{Name: "TILLS", Subjects: []string{"pos.>"}, MaxMsgs: int64(a.number("max"))}
	if a["retention"] == "interest" {
		cfg.Retention = jetstream.InterestPolicy
	}
	if cfg.MaxMsgs > 0 {
		s.mayRemove(shop, time.Now().Add(24*time.Hour))
	}
	s.c.visit(shop, func(cl *client) error {
		if _, err := cl.js.StreamNameBySubject(cl.ctx, "pos.>"); err != nil { // new hardware has no export yet
			return err
		}
		_, err := cl.js.CreateStream(cl.ctx, cfg)
		return err
	})
}

func (s *sales) purge(a args) {
	shop := s.c.machine(a["at"])
	s.c.visit(shop, func(cl *client) error {
		stream, err := cl.js.Stream(cl.ctx, a["stream"])
		if err != nil {
			return err
		}
		if a.yes("delete") && a["stream"] == "TILLS" {
			err = cl.js.DeleteStream(cl.ctx, "TILLS")
		} else {
			err = stream.Purge(cl.ctx)
		}
		s.mayRemove(shop, time.Now())
		return err
	})
}

// backlog returns the number of messages that wait at a shop for a stream of the hub.
func (m *machine) backlog(stream string) (lag uint64, _ error) {
	if !m.running() {
		return 0, errors.New("the shop is down")
	}
	st, err := m.Status()
	if err == nil && st.Hub != nil {
		for _, x := range st.Hub.Exports {
			if x.To == stream {
				lag += x.LagMsgs
			}
		}
	}
	return lag, err
}

func (s *sales) waiting() (work string) {
	for _, shop := range s.c.shops {
		if !shop.running() || s.paused[shop] || s.c.now(shop, limited) {
			continue
		}
		if lag, _ := shop.backlog("SALES"); lag > 0 {
			work += fmt.Sprintf("%d sales wait at %s; ", lag, shop.Name)
		}
	}
	return work
}

func (s *sales) notice(e *event) {
	if e.cause == backedUp && e.at.isShop {
		lag, err := e.at.backlog("SALES")
		s.lagged[e] = lag > 0 || err != nil
	}
	if e.cause != restored || !e.at.isShop {
		return
	}
	if ledger, err := s.c.ledger(e.at, "SALES"); err == nil {
		s.known = append(s.known, knownBacklog{e.at, time.Now(), ledger.Waiting})
	}
}

// knownLost returns a lower bound for the shop's sales that the hub knew of and a backup lacked
// (docs/reference/exports.md, "The ledger").
func (s *sales) knownLost(shop *machine, sold []*sale) (lost uint64) {
	for _, k := range s.known {
		if k.shop != shop || s.c.ever(s.c.hubs, crashed, stopped, drained, lineCut) { // the hub saves a backlog only now and then
			continue
		}
		for _, x := range sold {
			if k.waiting > 0 && s.c.during(x.made, k.at, []*machine{shop}, backedUp) {
				k.waiting--
			}
		}
		lost = max(lost, k.waiting)
	}
	return lost
}

func (s *sales) finish() {
	for shop := range s.paused {
		s.edit(args{"at": shop.Name, "priority": "normal"})
	}
	for _, shop := range s.c.shops {
		s.c.insist("sell again", func() error {
			return s.c.visit(shop, func(cl *client) error {
				sold := &sale{message: s.c.message(shop, "pos.till0", 0)}
				_, err := cl.js.Publish(cl.ctx, sold.subject, sold.payload, jetstream.WithRetryAttempts(0))
				if err == nil {
					sold.acked = time.Now()
				}
				s.record(sold)
				return err
			})
		})
	}
}

func (s *sales) check() error {
	stored, err := s.c.read(s.c.hub(), "SALES")
	if err != nil {
		return err
	}
	places, repeats := map[*message]uint64{}, map[*machine]uint64{}
	for _, raw := range stored {
		m := s.c.identify(raw.Data)
		switch {
		case m == nil:
			return doubled("no till has published SALES %d", raw.Sequence)
		case places[m] == 0 && raw.Subject != s.subjectAtHub(m):
			return leaked("%v is in SALES as %s", m, raw.Subject)
		case places[m] == 0:
			places[m] = raw.Sequence
		case !s.inRestoredBackup(m):
			return doubled("%v is in SALES at %d and %d", m, places[m], raw.Sequence)
		default:
			repeats[m.from]++
		}
	}
	for _, shop := range s.c.shops {
		if err := cmp.Or(s.checkShop(shop, places), s.c.checkSurplus(shop, "SALES", repeats[shop])); err != nil {
			return err
		}
	}
	return nil
}

func (s *sales) subjectAtHub(m *message) string {
	if s.options.yes("prefix") {
		return m.from.Name + "." + m.subject
	}
	return m.subject
}

// inRestoredBackup reports whether a restored shop may send m again. The hub "stores nothing twice if it had
// acknowledged all messages when the backup was made" (docs/reference/backup.md, "Restore").
func (s *sales) inRestoredBackup(m *message) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	restores := s.c.eventsOf(restored)
	slices.Reverse(restores) // the last restore of a backup counts
	return slices.ContainsFunc(s.c.eventsOf(backedUp), func(b *event) bool {
		i := slices.IndexFunc(restores, func(r *event) bool { return r.at == b.at && r.from.Equal(b.from) })
		soldMeanwhile := slices.ContainsFunc(s.sold, func(x *sale) bool {
			return x.from == b.at && !x.made.After(b.until) && (x.acked.IsZero() || !x.acked.Before(b.from))
		})
		if b.at != m.from || i < 0 || m.made.After(b.until) {
			return false
		}
		hubGoesBack := len(s.c.hubs) == 1 || !s.options.yes("replicated")
		return s.lagged[b] || soldMeanwhile || hubGoesBack && s.c.fetchedAgain(b.at, m, b.from, restores[i].until)
	})
}

// fetchedAgain reports whether a restored hub may have fetched m from a shop again between the shop's backup
// and its restore. The backup then had a backlog without knowing it (docs/reference/backup.md, "Restore").
func (c *company) fetchedAgain(shop *machine, m *message, backup, restore time.Time) bool {
	const relink = 30 * time.Second
	return slices.ContainsFunc(c.eventsOf(restored), func(r *event) bool {
		return slices.Contains(c.hubs, r.at) && !r.until.Before(m.made) && !r.until.After(restore) &&
			(backup.Sub(r.until) < relink || c.during(backup.Add(-relink), backup, c.ends(shop), lineCut, stopped, crashed, revoked))
	})
}

// checkShop compares a shop's sales with their places in the hub's stream, and with the ledger.
func (s *sales) checkShop(shop *machine, places map[*message]uint64) error {
	s.mu.Lock()
	sold := slices.DeleteFunc(slices.Clone(s.sold), func(x *sale) bool { return x.from != shop })
	removed := s.removed[shop]
	s.mu.Unlock()
	hubWentBack := s.c.ever(s.c.hubs, restored) && (len(s.c.hubs) == 1 || !s.options.yes("replicated"))
	shopWentBack := s.c.ever([]*machine{shop}, restored, replaced)

	var missing []*sale
	var countable uint64 // those of missing that no image has taken
	var absent uint64    // includes sales without an acknowledgement
	var last *sale
	for _, x := range sold {
		if places[x.message] > 0 {
			if last != nil && x.stream != "" && x.stream == last.stream && x.seq > last.seq && x.made.After(last.acked) &&
				places[x.message] < places[last.message] && !hubWentBack && !s.inRestoredBackup(last.message) {
				return doubled("%v has overtaken %v", x, last)
			}
			last = x
			continue
		}
		absent++
		if x.acked.IsZero() {
			continue
		}
		missing = append(missing, x)
		if !s.c.imageUndid(shop, x.made, x.acked) {
			countable++
		}
		if x.made.After(removed) && !s.c.during(x.made, x.acked, []*machine{shop}, restored, replaced) &&
			(!hubWentBack || s.options.yes("keep") && !s.c.ever([]*machine{shop}, diskFull)) {
			return vanished("%v is not in SALES", x)
		}
	}

	ledger, err := s.c.ledger(shop, "SALES")
	switch lost := ledger.Lost.Total(); {
	case err != nil:
		return err
	case ledger.Waiting > 0:
		return stuck("%d sales wait at %s", ledger.Waiting, shop.Name)
	case lost.Msgs < countable && (!lost.Unknown || !shopWentBack && !hubWentBack):
		return vanished("%d sales of %s are missing, first %v, but its ledger says %v", len(missing), shop.Name, missing[0], ledger.Details())
	case lost.Msgs < s.knownLost(shop, sold):
		return hidden("the hub knew of %d sales that the backup of %s lacked, but its ledger says %v", s.knownLost(shop, sold), shop.Name, ledger.Details())
	case lost.Msgs > absent && !shopWentBack && !hubWentBack:
		return doubled("%d sales of %s are missing, but its ledger says %v", absent, shop.Name, ledger.Details())
	case lost.Msgs > 0 && !s.c.signed() && well(s.c.ends(shop)...):
		return hidden("each status is well, but the ledger of %s says %v", shop.Name, ledger.Details())
	}
	return nil
}

// checkSurplus demands that the ledger and a check report the messages that a stream has twice from a shop.
func (c *company) checkSurplus(shop *machine, stream string, repeats uint64) error {
	if repeats == 0 {
		return nil
	}
	ledger, err := c.ledger(shop, stream)
	if err == nil && (ledger.PossibleDuplicates.Msgs == 0 || well(c.ends(shop)...)) {
		return hidden("%s has %d messages of %s twice, but the ledger says %v", stream, repeats, shop.Name, ledger.Details())
	}
	return err
}

// ledger returns the hub's counts for a shop's exports to a stream.
func (c *company) ledger(shop *machine, stream string) (sum fleet.Ledger, _ error) {
	e, err := c.atHub(shop)
	if err != nil {
		return sum, err
	}
	for i := range e.Exports {
		if x := &e.Exports[i]; x.To == stream {
			sum.Add(new(x.Counts()))
		}
	}
	return sum, nil
}
