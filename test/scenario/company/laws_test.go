package company

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// violation is a broken law.
type violation struct{ law, text string }

func (v violation) Error() string { return v.text }

// The laws. The last two are the halves of `"well" is true`.
func vanished(format string, a ...any) error { return violation{"vanished", fmt.Sprintf(format, a...)} }

func doubled(format string, a ...any) error { return violation{"doubled", fmt.Sprintf(format, a...)} }

func leaked(format string, a ...any) error { return violation{"leaked", fmt.Sprintf(format, a...)} }

func hidden(format string, a ...any) error { return violation{"hidden", fmt.Sprintf(format, a...)} }

func stuck(format string, a ...any) error { return violation{"stuck", fmt.Sprintf(format, a...)} }

// report fails the history. An error that is no violation means that work is stuck. A shrunk history
// must fail with the same law and the same what. Any goroutine may call it.
func (c *company) report(what string, err error) {
	v := violation{law: "stuck"}
	errors.As(err, &v)
	c.logf("BROKEN [%s: %s] %v", v.law, what, err)
	c.T.Fail()
}

// judge makes the world sound, and checks the laws.
func (c *company) judge() {
	c.logf("STEP (the world is sound again)")
	for len(c.agenda) > 0 {
		c.doNext()
	}
	c.tasks.Wait()
	c.insist("link the shops", c.linked)
	c.each(func(_ string, a activity) { a.finish() })
	c.tasks.Wait()
	c.insist("link the shops", c.linked)
	c.insist("replicate", c.replicated)
	check := func(name string, a activity) { c.insist(name, a.check) }
	c.each(check)
	c.sleep(15 * time.Second) // a message that arrives twice may come late
	c.each(check)
	c.insist("alarm the hub", c.hubKnows)
	c.insist("end the alarms", c.acknowledged)
}

// hubKnows returns an error if a shop's check fails, and that of a node of its hub does not name it.
func (c *company) hubKnows() error {
	for _, shop := range c.shops {
		for _, m := range c.hubs {
			st, err := m.Status()
			if err != nil {
				return err
			}
			if !well(shop) && !slices.ContainsFunc(st.Conditions.Failing(), func(found health.Condition) bool { return found.Edge == shop.Name }) {
				return hidden("the check of %s fails, and %s does not say so", shop.Name, m.Name)
			}
		}
	}
	return nil
}

// unmended are the states whose causes a history may leave behind. A sound world does not fix them.
var unmended = []health.Code{health.CopyFailing, health.RetainedHeld}

// acknowledged acknowledges all events at the hub. It returns an error while any check fails all the same.
func (c *company) acknowledged() error {
	err := c.hub().AckEdges("*", "")
	for _, m := range slices.Concat(c.hubs, c.far) {
		err = errors.Join(err, m.Ack(""))
	}
	for _, m := range c.machines() {
		st, failed := m.Status()
		err = errors.Join(err, failed)
		for _, t := range st.Troubles() {
			if !slices.Contains(unmended, t.Code) {
				err = errors.Join(err, fmt.Errorf("%s still reports %s: %s", m.Name, t.Code, t.Text))
			}
		}
	}
	return err
}

// linked returns an error unless each shop has a link and its latest plan.
func (c *company) linked() error {
	for _, m := range c.shops {
		if err := c.current(m); err != nil {
			return err
		}
	}
	return nil
}

// current returns an error unless the shop has a link and its latest plan.
func (c *company) current(shop *machine) error {
	if st, err := shop.Status(); err != nil || st.Hub == nil || !st.Hub.Connected {
		return errors.Join(fmt.Errorf("%s has no link", shop.Name), err)
	}
	e, err := c.atHub(shop)
	if err == nil && (!e.Online || e.Plan != nil && e.Plan.State != plan.Applied) {
		err = fmt.Errorf("the hub shows %s as online: %v, with the plan %+v", shop.Name, e.Online, e.Plan)
	}
	return err
}

// replicated returns an error unless all nodes run, and report no trouble with their cluster.
func (c *company) replicated() error {
	for _, m := range slices.Concat(c.hubs, c.far) {
		st, err := m.Status()
		if err != nil {
			return err
		}
		ofCopy := func(t health.Condition) bool { return t.Code == health.CopyFailing } // a mirror may have stopped for good
		if troubles := slices.DeleteFunc(st.ClusterConditions(), ofCopy); len(troubles) > 0 {
			return fmt.Errorf("%s: %v", m.Name, troubles)
		}
	}
	return nil
}

// atHub returns a shop's row of `hub edges`.
func (c *company) atHub(shop *machine) (*fleet.Edge, error) {
	r, err := c.hub().Edges()
	if i := slices.IndexFunc(r.Edges, func(e fleet.Edge) bool { return e.Name == shop.Name }); i >= 0 {
		return &r.Edges[i], nil
	}
	return nil, errors.Join(fmt.Errorf("the hub does not list %s", shop.Name), err)
}

// well reports whether `status --check` passes on all these machines.
func well(machines ...*machine) bool {
	return !slices.ContainsFunc(machines, func(m *machine) bool {
		if !m.running() {
			return true
		}
		st, err := m.Status()
		return err != nil || len(st.Troubles()) > 0
	})
}

// audit prolongs the present troubles. If work then stands still, a status must say so.
func (c *company) audit(args) {
	const delay = 100 * time.Second // above the manual's 75 s for a silent edge
	before := map[string]string{}
	c.each(func(name string, a activity) {
		if work := a.waiting(); work != "" {
			before[name] = work
		}
	})
	if len(before) == 0 {
		return
	}
	time.Sleep(delay)
	for name, work := range before {
		if well(c.machines()...) && c.activities[name].waiting() == work {
			c.report(name, hidden("each status is well, but for %v: %s", delay, work))
			c.logStatus()
		}
	}
}

// logStatus logs what an operator would look at.
func (c *company) logStatus() {
	for _, m := range c.machines() {
		if st, err := m.Status(); err == nil {
			c.logf("TROUBLES %s %v", m.Name, st.Troubles())
			c.logf("STATUS %s %s", m.Name, must(json.Marshal(st)))
		}
	}
	if r, err := c.hub().Edges(); err == nil {
		c.logf("EDGES %s", must(json.Marshal(r.Edges)))
	}
}
