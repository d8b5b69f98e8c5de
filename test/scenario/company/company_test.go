package company

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"petiole/test/scenario"
	"petiole/test/scenario/script"
)

// patience is the time in which a sound world must complete its work.
const patience = 10 * time.Minute

// company runs one history. Other goroutines than the script's may use only the fields that never
// change, and the methods that say so.
type company struct {
	*scenario.Site
	options          args // of the step "company"
	shops, hubs, far []*machine
	activities       map[string]activity
	pools            []*devicePool
	edits            []planEdit // all that the hub has accepted
	agenda           []task     // sorted by time
	cuts             map[[2]string]int

	ctx   context.Context // ends after the last check
	tasks sync.WaitGroup  // see [company.spawn]
	loops sync.WaitGroup  // see [company.keep]

	mu       sync.Mutex // guards the following
	events   []*event
	messages []*message
}

// task is something that the script does later.
type task struct {
	at time.Time
	do func()
}

// play runs a history, and fails the test if a law is broken.
func play(t *testing.T, h script.History) {
	head, _ := h.Find("company")
	options := companyParams.resolve(head, largest)
	l := layoutOf(options)
	scenario.Run(t, uint64(options.number("disks")), func(s *scenario.Site) {
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		c := &company{Site: s, options: options, ctx: ctx, activities: map[string]activity{}, cuts: map[[2]string]int{}}
		c.build(l)
		verbs := c.verbs()
		for _, k := range kinds {
			if use, ok := h.Find("use-" + k.name); ok {
				a := k.make()
				c.activities[k.name] = a
				a.configure(c, k.options.resolve(use, l))
				verbs = append(verbs, a.verbs()...)
			}
		}
		c.open()
		for _, step := range h {
			if i := slices.IndexFunc(verbs, func(v verb) bool { return v.name == step.Verb }); i >= 0 {
				c.logf("STEP %s", step)
				a := (verbs[i].params + pause).resolve(step, l)
				verbs[i].do(a)
				c.sleep(a.duration("then"))
			}
		}
		c.judge()
		cancel()
		c.loops.Wait()
	})
}

// each calls do for each activity, in a fixed order.
func (c *company) each(do func(name string, a activity)) {
	for _, k := range kinds {
		if a := c.activities[k.name]; a != nil {
			do(k.name, a)
		}
	}
}

// logf adds a line to the programs' logs. Any goroutine may call it.
func (c *company) logf(format string, args ...any) {
	fmt.Fprintf(c.T.Output(), "%s %s\n", time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

// spawn runs a client's work beside the following steps. The work must end by itself.
func (c *company) spawn(work func()) { c.tasks.Go(work) }

// after makes the script call do when d has passed, or earlier if the history ends.
func (c *company) after(d time.Duration, do func()) {
	c.agenda = append(c.agenda, task{time.Now().Add(d), do})
	slices.SortStableFunc(c.agenda, func(a, b task) int { return a.at.Compare(b.at) })
}

func (c *company) doNext() {
	next := c.agenda[0]
	c.agenda = c.agenda[1:]
	next.do()
}

// sleep lets d pass, and does what becomes due. It ends the script if a law is broken.
func (c *company) sleep(d time.Duration) {
	end := time.Now().Add(d)
	for len(c.agenda) > 0 && !c.agenda[0].at.After(end) {
		time.Sleep(time.Until(c.agenda[0].at))
		c.doNext()
	}
	time.Sleep(time.Until(end))
	c.supervise()
	if c.T.Failed() {
		c.T.FailNow()
	}
}

// insist repeats try until it succeeds. Troubles end meanwhile, so it must succeed in the end.
func (c *company) insist(what string, try func() error) {
	began := time.Now()
	for err := try(); err != nil; err = try() {
		if time.Since(began) > patience {
			c.report(what, err)
			c.logStatus()
			c.T.FailNow()
		}
		c.sleep(100*time.Millisecond + time.Since(began)/4)
	}
}
