package broker

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"petiole/internal/base/subject"
	"petiole/internal/base/subject/transform"
)

// view holds the subjects that a watch has reported as having subscribers.
type view struct {
	present map[Interest]bool
	calls   int
	cancel  func()
}

func (l *testLeaf) watch(filter string) *view {
	v := &view{present: map[Interest]bool{}}
	var err error
	v.cancel, err = l.Watch(filter, func(in Interest, present bool) {
		if v.calls++; v.present[in] == present {
			l.t.Errorf("watch of %s: %v is reported as %v twice", filter, in, present)
		}
		if v.present[in] = true; !present {
			delete(v.present, in)
		}
	})
	check(l.t, err)
	return v
}

func (v *view) String() string {
	var list []string
	for in := range v.present {
		list = append(list, strings.TrimSpace(in.Subject+" "+in.Queue))
	}
	slices.Sort(list)
	return strings.Join(list, ", ")
}

func TestWatchSources(t *testing.T) {
	o := linkedAccounts()
	s := run(t, o)
	a, app := s.Account().Named("LINK"), s.Account().Named("APP")
	l := addLeaf(t, a, LeafOptions{}, "own")
	_, early := counter(t, app, "cmd.open", "q")
	v := l.watch(">")
	same(t, "at first", v.String(), "ask, cmd.open q, old")

	_, renamed := counter(t, app, "hq.today", "")
	_, wide := counter(t, app, "*.x", "")
	stream(t, a, "S", "stored.>", false)
	counter(t, a, "_INBOX.x", "")
	addLeaf(t, a, LeafOptions{}, "own", "work q")
	_, err := a.SubscribePeerTerm(&route{}, "led", AnyLeader+"S", 1, "")
	check(t, err)
	same(t, "with all", v.String(), "ask, cmd.open q, cmd.x, led, news.>, old, own, stored.>, work q")
	same(t, "a later watch", l.watch("*.*").String(), "cmd.open q, cmd.x, news.>, stored.>")
	same(t, "inboxes by name", l.watch("_INBOX.x").String(), "_INBOX.x")

	early.Close()
	wide.Close()
	same(t, "without two importers", v.String(), "ask, led, news.>, old, own, stored.>, work q")
	calls := v.calls
	check(t, reload(s, o))
	same(t, "calls for a reload without changes", v.calls, calls)
	o = linkedAccounts()
	o.Accounts[0].Mappings, o.Accounts[0].Imports = []transform.Mapping{mapping("older.*", "new")}, nil
	o.Accounts[1].Imports = nil
	check(t, reload(s, o))
	renamed.Close()
	same(t, "after a reload", v.String(), "led, older.*, own, stored.>, work q")

	l.Close()
	counter(t, a, "late", "")
	same(t, "after Close", v.String(), "led, older.*, own, stored.>, work q")
	same(t, "tables", len(a.interestWatches.Load().tables)+len(app.interestWatches.Load().tables), 0)
}

// TestWatchModel changes subscriptions and watches at random, from several goroutines. Once the
// changes have stopped, each watch must show the subscriptions that overlap its filter, except
// those of its own leaf.
func TestWatchModel(t *testing.T) {
	type sub struct {
		Interest
		leaf  *testLeaf
		close func()
	}
	type actor struct {
		leaf    *testLeaf
		rand    *rand.Rand
		subs    []sub
		watches map[string]*view
	}
	a := run(t, Options{NoListen: true}).Account()
	actors := make([]*actor, 3)
	for i := range actors {
		actors[i] = &actor{leaf: addLeaf(t, a, LeafOptions{}), rand: rand.New(rand.NewPCG(1, uint64(i))), watches: map[string]*view{}}
	}
	step := func(c *actor) {
		pick := func(from ...string) string { return from[c.rand.IntN(len(from))] }
		in := Interest{pick("", "a.", "*.", "a.b.", "b.*.") + pick("a", "b", "*", ">"), pick("", "", "q"), false, ""}
		switch n := c.rand.IntN(12); {
		case n < len(c.subs):
			c.subs[n].close()
			c.subs = slices.Delete(c.subs, n, n+1)
		case n%3 == 0:
			c.subs = append(c.subs, sub{in, c.leaf, c.leaf.listen(in.Subject + " " + in.Queue).Close})
		case n%3 == 1:
			_, s := counter(t, a, in.Subject, in.Queue)
			c.subs = append(c.subs, sub{in, nil, s.Close})
		case c.watches[in.Subject] == nil:
			c.watches[in.Subject] = c.leaf.watch(in.Subject)
		default:
			c.watches[in.Subject].cancel()
			delete(c.watches, in.Subject)
		}
	}
	for round := range 200 {
		var wg sync.WaitGroup
		for _, c := range actors {
			wg.Go(func() {
				for range 5 {
					step(c)
					a.Publish("a.b", "", nil, nil)
				}
			})
		}
		wg.Wait()
		for _, c := range actors {
			for filter, v := range c.watches {
				want := &view{present: map[Interest]bool{}}
				for _, o := range actors {
					for _, s := range o.subs {
						if s.leaf != c.leaf && subject.Overlaps(s.Subject, filter) {
							want.present[s.Interest] = true
						}
					}
				}
				if same(t, fmt.Sprint("round ", round, ", watch of ", filter), v.String(), want.String()); t.Failed() {
					return
				}
			}
		}
	}
}

// A link chooses among the queue groups of an importing account, unless the import renames subjects.
func TestLinkChoosesImportedGroups(t *testing.T) {
	s := run(t, linkedAccounts())
	app, l := s.Account().Named("APP"), addLeaf(t, s.Account().Named("LINK"), LeafOptions{})
	worker, _ := counter(t, app, "cmd.>", "q")
	plain, _ := counter(t, app, "cmd.>", "")
	renamed, _ := counter(t, app, "hq.>", "q")
	same(t, "the interest", l.watch("*.*").String(), "cmd.>, cmd.> q, news.>")
	for _, subj := range []string{"cmd.a", "news.a"} {
		l.send(subj, LeafMsg{})
		l.send(subj, LeafMsg{Groups: []string{"q"}, GroupsOnly: true})
	}
	same(t, "messages", []int{worker(), plain(), renamed()}, []int{1, 1, 1})
}
