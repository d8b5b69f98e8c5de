package company

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/sync/reduce"
)

var rulesKind = kind{"rules", "replicated=yes|no", func() activity { return &rules{} }}

// rules gives each shop two exports with a rule. TALLY gets summaries of tally.>, and LEVEL the changes
// of level.>.
//
// Readings come in series of up to 20. Reading i has the amount 10^i, and summaries group by series.
// So digit i of a sum says how often it counts reading i. Its level is i, so a deadband of 2 passes
// every third.
type rules struct {
	c       *company
	options args
	purged  map[*machine]time.Time // the shop's tallies from before then may be gone
	edited  []*machine             // the shops whose rule an operator has set again

	mu     sync.Mutex // guards the following, and the readings of each series
	series []*series
}

var ruleStreams = []string{"TALLY", "LEVEL"}

// series is what one sensor has published. Only its last reading may lack an acknowledgement.
type series struct {
	id          int
	shop        *machine
	to          string
	unreadable  bool
	made, acked []time.Time
}

// readingID is a reading's series, and its place there.
type readingID struct{ series, index int }

// passes reports whether the hub should learn of reading i.
func (s *series) passes(i int) bool { return !s.unreadable && (s.to == "TALLY" || i%3 == 0) }

func (r *rules) verbs() []verb {
	return []verb{
		{"sense", 20, "at=SHOP to=TALLY|TALLY|LEVEL count=1|5|20 every=0s|5ms|700ms clock=0s|0s|0s|-7s|3h", r.sense},
		{"sense-garbage", 1, "at=SHOP", func(a args) {
			r.c.spawn(func() { _ = r.publish(&series{shop: r.c.machine(a["at"]), to: "TALLY", unreadable: true}, 1, 0, 0) })
		}},
		{"edit-rule", 3, "at=SHOP window=10s|1s|30s time=no|yes tokens=no|yes", r.edit},
		{"create-readings", 1, "at=SHOP of=TALLY|LEVEL retention=limits|interest", r.createStream},
		{"purge-readings", 1, "at=SHOP stream=RAW_TALLY|OWN_TALLY delete=no|no|yes", r.purge},
	}
}

func (r *rules) configure(c *company, options args) {
	r.c, r.options, r.purged = c, options, map[*machine]time.Time{}
}

func (r *rules) open() {
	for _, name := range ruleStreams {
		cfg := jetstream.StreamConfig{Name: name}
		if r.options.yes("replicated") {
			cfg.Replicas = len(r.c.hubs)
		}
		r.c.insist("create "+name, func() error {
			return r.c.visit(r.c.hub(), func(cl *client) error {
				_, err := cl.js.CreateStream(cl.ctx, cfg)
				return err
			})
		})
	}
	for _, shop := range r.c.shops {
		r.setRule(shop, "LEVEL", "changes deadband=2 fields=level")
		r.edit(args{"at": shop.Name, "window": "10s"})
	}
	r.c.insist("link the shops", r.c.linked)
}

func readingsOf(stream string) string { return strings.ToLower(stream) + ".>" }

func (r *rules) setRule(shop *machine, to, rule string) {
	e := registry.Edit{Reduce: &rule, Prefix: new(shop.Name)}
	e.Entries.Exports = []plan.Export{{Subjects: []string{readingsOf(to)}, To: to}}
	r.c.editPlan(shop, e)
}

func (r *rules) edit(a args) {
	rule := "every=" + a["window"] + " fields=amount stats=sum"
	if a.yes("time") {
		rule += " time=at wait=2s"
	}
	rule += " by=series"
	if a.yes("tokens") {
		rule += " tokens=1,2"
	}
	r.edited = append(r.edited, r.c.machine(a["at"]))
	r.setRule(r.c.machine(a["at"]), "TALLY", rule)
}

func (r *rules) sense(a args) {
	s := &series{shop: r.c.machine(a["at"]), to: a["to"]}
	r.c.spawn(func() { _ = r.publish(s, min(20, a.number("count")), a.duration("every"), a.duration("clock")) })
}

// publish sends a series, until a reading is not acknowledged. The sensor's clock is off by clock.
func (r *rules) publish(s *series, count int, every, clock time.Duration) error {
	r.mu.Lock()
	s.id, r.series = len(r.series), append(r.series, s)
	r.mu.Unlock()
	stamp := func(times *[]time.Time) {
		r.mu.Lock()
		defer r.mu.Unlock()
		*times = append(*times, time.Now())
	}
	return r.c.visit(s.shop, func(cl *client) error {
		for i := range count {
			subject := fmt.Sprint("tally.door.", i%2)
			if s.to == "LEVEL" {
				subject = fmt.Sprint("level.", s.id)
			}
			data := fmt.Appendf(nil, `{"series":%d,"level":%d,"amount":1e%[2]d,"at":%d,"private":true}`, s.id, i, time.Now().Add(clock).UnixMilli())
			if s.unreadable {
				data = data[1:]
			}
			stamp(&s.made)
			if _, err := cl.js.Publish(cl.ctx, subject, data, jetstream.WithRetryAttempts(0)); err != nil {
				return err
			}
			stamp(&s.acked)
			time.Sleep(every)
		}
		return nil
	})
}

// createStream lets an application's stream take the subjects over.
func (r *rules) createStream(a args) {
	cfg := jetstream.StreamConfig{Name: "OWN_" + a["of"], Subjects: []string{readingsOf(a["of"])}}
	if a["retention"] == "interest" {
		cfg.Retention = jetstream.InterestPolicy
	}
	r.c.visit(r.c.machine(a["at"]), func(cl *client) error {
		if _, err := cl.js.StreamNameBySubject(cl.ctx, cfg.Subjects[0]); err != nil { // new hardware has no export yet
			return err
		}
		_, err := cl.js.CreateStream(cl.ctx, cfg)
		return err
	})
}

func (r *rules) purge(a args) {
	shop := r.c.machine(a["at"])
	r.c.visit(shop, func(cl *client) error {
		stream, err := cl.js.Stream(cl.ctx, a["stream"])
		if err != nil {
			return err
		}
		if a.yes("delete") && a["stream"] == "OWN_TALLY" {
			err = cl.js.DeleteStream(cl.ctx, a["stream"])
		} else {
			err = stream.Purge(cl.ctx)
		}
		r.purged[shop] = time.Now()
		return err
	})
}

func (r *rules) notice(*event) {}

func (r *rules) waiting() (work string) {
	for _, shop := range r.c.shops {
		for _, to := range []string{"TALLY", "LEVEL", plan.RawRow("TALLY"), plan.RawRow("LEVEL")} {
			if lag, _ := shop.backlog(to); lag > 0 && !r.c.now(shop, limited) {
				work += fmt.Sprintf("%d messages wait at %s for %s; ", lag, shop.Name, to)
			}
		}
	}
	return work
}

func (r *rules) finish() {
	for _, shop := range r.c.shops {
		for _, to := range ruleStreams {
			r.c.insist("sense again", func() error { return r.publish(&series{shop: shop, to: to}, 1, 0, 0) })
		}
	}
}

// check runs when no sensor publishes any more.
func (r *rules) check() error {
	counted := map[readingID]int{}
	if err := cmp.Or(r.countSummaries(counted), r.countChanges(counted)); err != nil {
		return err
	}
	for id, n := range counted {
		if id.series >= len(r.series) || id.index >= len(r.series[id.series].made) {
			return doubled("no sensor has published reading %+v", id)
		}
		switch s := r.series[id.series]; {
		case !s.passes(id.index) && !r.mayForget(s):
			return leaked("the rule for %s has not withheld reading %+v", s.to, id)
		case n > 1 && !r.mayRepeat(s, id.index):
			return doubled("%s counts reading %+v %d times", s.to, id, n)
		}
	}
	for _, shop := range r.c.shops {
		for _, to := range ruleStreams {
			if err := r.checkExport(shop, to, counted); err != nil {
				return err
			}
		}
	}
	return nil
}

// mayRepeat reports whether a restored shop may send a change again (docs/reference/backup.md, "Restore"), or put a
// reading into another window (docs/reference/summaries.md, "Results").
func (r *rules) mayRepeat(s *series, i int) bool {
	shop := []*machine{s.shop}
	if s.to == "TALLY" {
		setBack := slices.ContainsFunc(r.c.eventsOf(clockLeap), func(e *event) bool { return e.at == s.shop && e.way == "back" })
		return r.c.ever(shop, restored) && setBack && r.c.during(s.made[i], s.made[i].Add(time.Millisecond), shop, backedUp)
	}
	return r.c.ever(shop, restored) && r.c.during(s.made[i], time.Now(), shop, backedUp)
}

// mayForget reports whether a rule of changes may have sent an unchanged value, because its shop has
// joined again, or a restored hub has lost results (sync/export/README.md, "Rules").
func (r *rules) mayForget(s *series) bool {
	return s.to == "LEVEL" && !s.unreadable && (r.c.ever([]*machine{s.shop}, revoked) || r.c.ever(r.c.hubs, restored))
}

// tally is a summary in TALLY.
type tally struct {
	Start      string
	Seq, Count int
	Key        int `json:",string"`
	Fields     struct{ Amount struct{ Sum json.Number } }
}

// countSummaries adds up TALLY as docs/reference/summaries.md tells readers to.
func (r *rules) countSummaries(counted map[readingID]int) error {
	stored, err := r.c.read(r.c.hub(), "TALLY")
	if err != nil {
		return err
	}
	kept := map[string]tally{}
	for _, m := range stored {
		var t tally
		if json.Unmarshal(m.Data, &t) != nil || t.Count == 0 || bytes.Contains(m.Data, []byte("private")) {
			return leaked("TALLY %d is no summary: %s", m.Sequence, m.Data)
		}
		identity := m.Header.Get(reduce.IDHeader)
		if shop, _, _ := strings.Cut(m.Subject, "."); kept[identity].Count > 0 && !r.c.ever([]*machine{r.c.machine(shop)}, restored) {
			return doubled("TALLY %d repeats the ID %q", m.Sequence, identity)
		}
		if t.Count > kept[identity].Count {
			kept[identity] = t
		}
	}
	for _, t := range kept {
		digits, total := []byte(t.Fields.Amount.Sum), 0
		slices.Reverse(digits)
		for i, digit := range digits {
			if n := int(digit - '0'); n > 0 {
				counted[readingID{t.Key, i}] += n
				total += n
			}
		}
		if total != t.Count {
			return doubled("the sum of %+v has %d readings", t, total)
		}
	}
	return nil
}

func (r *rules) countChanges(counted map[readingID]int) error {
	stored, err := r.c.read(r.c.hub(), "LEVEL")
	for _, m := range stored {
		var v struct{ Series, Level int }
		if json.Unmarshal(m.Data, &v) != nil || !strings.HasSuffix(m.Subject, fmt.Sprint(".level.", v.Series)) {
			return leaked("LEVEL %d is no level: %s %s", m.Sequence, m.Subject, m.Data)
		}
		counted[readingID{v.Series, v.Level}]++
	}
	return err
}

// outcome counts the readings of one export.
type outcome struct {
	made, acked, unreadable uint64
	arrived, missing        uint64 // of those that the rule passes; the missing ones were acknowledged
}

// hubMayLack reports whether a restored hub may have lost results that the shop could not keep.
func (r *rules) hubMayLack(shop *machine) bool {
	return r.c.ever(r.c.hubs, restored) && r.c.ever([]*machine{shop}, diskFull, restored, replaced)
}

// checkExport checks that only readings with an excuse are missing, and then the ledgers.
func (r *rules) checkExport(shop *machine, to string, counted map[readingID]int) error {
	var o outcome
	for _, s := range r.series {
		if s.shop != shop || s.to != to {
			continue
		}
		o.made, o.acked = o.made+uint64(len(s.made)), o.acked+uint64(len(s.acked))
		for i, made := range s.made {
			switch id := (readingID{s.id, i}); {
			case counted[id] > 0:
				o.arrived++
			case i >= len(s.acked):
			case s.unreadable:
				o.unreadable++
			case !s.passes(i):
			case r.mayForget(s) && counted[readingID{s.id, i - 1}]+counted[readingID{s.id, i - 2}] > 0: // within the deadband of a repeated value
			case r.c.imageUndid(shop, made, s.acked[i]):
			case to == "TALLY" && !made.After(r.purged[shop]), r.hubMayLack(shop), r.c.during(made, s.acked[i], []*machine{shop}, restored, replaced):
				o.missing++
			default:
				return vanished("reading %+v of %s, made at %s, is not in %s", id, shop.Name, made.Format("15:04:05.000"), to)
			}
		}
	}
	return cmp.Or(r.checkLosses(shop, to, o), r.checkSums(shop, to, o))
}

// checkLosses checks that the hub shows a loss if, and only if, something is missing.
func (r *rules) checkLosses(shop *machine, to string, o outcome) error {
	results, err1 := r.c.ledger(shop, to)
	readings, err2 := r.c.ledger(shop, plan.RawRow(to))
	lost, lostResults := readings.Lost.Total(), results.Lost.Total()
	wentBack := r.c.ever(r.c.ends(shop), restored, replaced)
	uncounted := wentBack && (lost.Unknown || lostResults.Unknown || lostResults.Msgs > 0) // a summary has many readings
	// A change of the rule ends the alarm of its unreadable readings; see docs/problems.md.
	corrected := slices.Contains(r.edited, shop) && readings.Readings.LastUnreadable.FormerRule
	switch err := cmp.Or(err1, err2); {
	case err != nil:
		return err
	case results.Waiting > 0:
		return stuck("%d results wait at %s for %s", results.Waiting, shop.Name, to)
	case lost.Msgs < o.missing && !uncounted:
		return vanished("%s lacks %d readings of %s, but the ledgers say %v and %v", to, o.missing, shop.Name, readings.Details(), results.Details())
	case !wentBack && (lost.Msgs > o.made-o.arrived || lostResults.Msgs > 0):
		return doubled("%s has %+v of %s, but the ledgers say %v and %v", to, o, shop.Name, readings.Details(), results.Details())
	case (lost.Msgs > 0 && !r.c.signed() || o.unreadable > 0 && !wentBack && !corrected) && well(r.c.ends(shop)...):
		return hidden("each status is well, but %s has %+v of %s", to, o, shop.Name)
	}
	return nil
}

// checkSums checks the two sums of the shop's own ledger. The hub's copy may be minutes old.
func (r *rules) checkSums(shop *machine, to string, o outcome) error {
	st, err := shop.Status()
	if err != nil || st.Hub == nil {
		return stuck("%s shows no link: %v", shop.Name, err)
	}
	var l fleet.Ledger
	for i := range st.Hub.Exports {
		if x := &st.Hub.Exports[i]; x.To == plan.RawRow(to) {
			l.Add(&x.Ledger)
		}
	}
	text := fmt.Sprintf("%s has %+v of %s, whose ledger is %s", to, o, shop.Name, must(json.Marshal(&l)))
	switch taken, passed := l.Stored+l.Lost.Total().Msgs, l.Readings.Summarised+l.Readings.Sent; {
	case l.Waiting > 0 || l.Readings.Open > 0:
		return stuck("%s", text)
	case l.Stored != l.Readings.Reduced():
		return hidden("%s", text)
	case r.c.ever([]*machine{shop}, restored, replaced): // its ledger went back with it
	case taken < o.acked || passed > o.arrived && !r.hubMayLack(shop):
		return vanished("%s", text)
	case taken > o.made || passed < o.arrived:
		return doubled("%s", text)
	}
	return nil
}
