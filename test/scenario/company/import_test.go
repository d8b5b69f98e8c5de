package company

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/sync/imports"
)

// imported is one shop's import of a stream of the hub.
type imported struct {
	*origin
	shop *machine

	editsMu sync.Mutex // guards edits
	edits   []importEdit
}

// importEdit is a state of an import in the plan.
type importEdit struct {
	plan.Import
	removed bool
	// from is the time of the edit, and replaced that of the next one. until is when the shop was seen
	// to run a later state. The last two are zero before then.
	from, replaced, until time.Time
}

func (e importEdit) selects(subj string) bool { return subject.Matches(cmp.Or(e.Subject(), ">"), subj) }

// importTo adds the import to a shop's invitation.
func (o *origin) importTo(shop *machine, filter string) *imported {
	first := plan.Import{Stream: o.cfg.Name, Filter: filter}
	shop.rights.Imports = append(shop.rights.Imports, first)
	return &imported{origin: o, shop: shop, edits: []importEdit{{Import: first}}}
}

// importParams is the parameters of [imported.edit].
const importParams params = " max=0|0|0|8000|50000 priority=normal|high|low paused=no|no|no|no|yes remove=no|no|no|no|yes"

func (im *imported) edit(filter string, a args) {
	im.confirm()
	next := importEdit{Stream: im.cfg.Name, removed: a.yes("remove"), from: time.Now()}
	e := registry.Edit{Remove: next.removed}
	if !next.removed {
		next.Filter = filter
	}
	e.Entries.Imports = []plan.Import{next.Import}
	if !next.removed {
		if next.MaxBytes = plan.Volume(a.number("max")); a.yes("paused") {
			next.Schedule = laterToday()
		}
		e.MaxBytes, e.Schedule, e.Priority = new(next.MaxBytes), new(next.Schedule), new(must(plan.ParsePriority(a["priority"])))
	}
	widens := !next.removed && filter == "" && im.planned().Filter != ""
	im.editsMu.Lock()
	im.edits = append(im.edits, next)
	im.editsMu.Unlock()
	im.c.editPlan(im.shop, e)
	if widens { // an edit with options keeps the filter
		im.c.editPlan(im.shop, registry.Edit{Entries: e.Entries})
	}
	im.editsMu.Lock()
	defer im.editsMu.Unlock()
	im.edits[len(im.edits)-2].replaced = time.Now()
}

// planned returns the latest state.
func (im *imported) planned() importEdit {
	im.editsMu.Lock()
	defer im.editsMu.Unlock()
	return im.edits[len(im.edits)-1]
}

// had reports whether the shop may have run such a state since then.
func (im *imported) had(since time.Time, such func(importEdit) bool) bool {
	im.editsMu.Lock()
	defer im.editsMu.Unlock()
	return slices.ContainsFunc(im.edits, func(e importEdit) bool { return (e.until.IsZero() || !e.until.Before(since)) && such(e) })
}

// status returns the import's row of `edge status`, which may be empty.
func (im *imported) status() (imports.Status, error) {
	st, err := im.shop.Status()
	if i := slices.IndexFunc(st.Imports, func(s imports.Status) bool { return s.Stream == im.cfg.Name }); i >= 0 {
		return st.Imports[i], nil
	}
	return imports.Status{}, err
}

// confirm ends the earlier states if the shop runs the latest one.
func (im *imported) confirm() {
	last := im.planned()
	if !im.had(time.Now().Add(1), func(e importEdit) bool { return e != last }) || !im.shop.running() {
		return
	}
	if im.c.current(im.shop) != nil {
		return
	}
	if st, err := im.status(); err != nil || st.State != imports.Current || st.Filter != last.Filter || last.removed {
		return
	}
	im.editsMu.Lock()
	defer im.editsMu.Unlock()
	for i := range im.edits[:len(im.edits)-1] {
		im.edits[i].until = cmp.Or(im.edits[i].until, time.Now())
	}
}

// notice revives the states that a restore of the shop brings back.
func (im *imported) notice(e *event) {
	im.editsMu.Lock()
	defer im.editsMu.Unlock()
	for i := range im.edits {
		if e.cause == restored && e.at == im.shop && !im.edits[i].until.Before(e.from) {
			im.edits[i].until = time.Time{}
		}
	}
}

// acceptIfHeld does what the alarm of a protected import asks of the operator. A failure is tried again with the next look.
func (im *imported) acceptIfHeld() {
	if st, err := im.status(); err == nil && st.Held {
		_ = im.c.hub().Do(upkeep.AcceptCommand, upkeep.AcceptRequest{Pattern: im.shop.Name, Streams: []string{im.cfg.Name}}, &upkeep.AcceptResult{})
	}
}

// permitted reports whether the shop has had the right to read m. A node of a cluster learns of an
// edit within seconds, unless it is in trouble (docs/reference/plans.md, "Plans").
func (im *imported) permitted(m *message) bool {
	return im.had(time.Time{}, func(e importEdit) bool {
		ended := e.replaced.Add(5 * time.Second)
		return !e.removed && e.selects(m.subject) && (e.replaced.IsZero() || m.made.Before(ended) ||
			len(im.c.hubs) > 1 && im.c.during(e.replaced, ended, im.c.hubs, lineCut, diskSlow, diskFull))
	})
}

// differs returns an error unless the import equals its origin within the planned filter.
func (im *imported) differs(atHub []*jetstream.RawStreamMsg) error {
	last, name := im.planned(), im.cfg.Name+" at "+im.shop.Name
	got, err := im.c.read(im.shop, im.cfg.Name)
	switch {
	case last.removed && errors.Is(err, jetstream.ErrStreamNotFound):
		return nil
	case last.removed:
		return leaked("%s has left the plan, but exists: %v", name, err)
	case err != nil:
		return fmt.Errorf("%s: %w", name, err)
	}
	want := slices.DeleteFunc(slices.Clone(atHub), func(m *jetstream.RawStreamMsg) bool { return !last.selects(m.Subject) })
	if !slices.EqualFunc(got, want, func(a, b *jetstream.RawStreamMsg) bool {
		return a.Sequence == b.Sequence && a.Subject == b.Subject && a.Time.Equal(b.Time) && bytes.Equal(a.Data, b.Data)
	}) {
		im.acceptIfHeld()
		return doubled("%s has the sequences %v, and differs from the hub's %v", name, sequencesOf(got), sequencesOf(want))
	}
	return nil
}

func sequencesOf(list []*jetstream.RawStreamMsg) (seqs []uint64) {
	for _, m := range list {
		seqs = append(seqs, m.Sequence)
	}
	return seqs
}

// waiting describes how the import differs from its origin, unless a schedule or a budget may pause it.
func (im *imported) waiting() string {
	if !im.shop.running() || im.c.now(im.shop, limited) || im.planned().Schedule != "" {
		return ""
	}
	if atHub, err := im.read(); err == nil {
		if err := im.differs(atHub); err != nil {
			return err.Error() + "; "
		}
	}
	return ""
}

// finish lifts the import's schedule and its max_bytes.
func (im *imported) finish() {
	if last := im.planned(); last.MaxBytes > 0 || last.Schedule != "" {
		im.edit(last.Filter, args{"max": "0", "priority": "normal"})
	}
}

// check is [imported.differs], and also demands that both ends call the import current.
func (im *imported) check(atHub []*jetstream.RawStreamMsg) error {
	if err := im.differs(atHub); err != nil || im.planned().removed {
		return err
	}
	if st, err := im.status(); err != nil || st.State != imports.Current {
		return errors.Join(fmt.Errorf("%s shows its import as %+v", im.shop.Name, st), err)
	}
	e, err := im.c.atHub(im.shop)
	if err != nil {
		return err
	}
	if row := e.Import(im.cfg.Name); row == nil || row.State() != "current" {
		return stuck("the hub shows the import of %s at %s as %+v", im.cfg.Name, im.shop.Name, row)
	}
	return nil
}

// writer returns the machine that "via" names. The value "shop" refers to that parameter.
func (c *company) writer(a args) *machine {
	if a["via"] == "shop" {
		return c.machine(a["shop"])
	}
	return c.machine(a["via"])
}
