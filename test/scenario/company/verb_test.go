package company

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/test/scenario/script"
)

// verb is a kind of step. It must cope with any state, because a shrunk history lacks other steps.
type verb struct {
	name   string // unique among all activities
	weight int    // how often it is chosen, relative to the other verbs of its list
	params params
	do     func(args)
}

// params lists keys and their choices, as in "at=SHOP count=1|5|50". The first choice is the default,
// and should be the simplest. A repeated choice is more likely. SHOP stands for each shop, HUB for each
// node of their hub, FAR for each of the second cluster, and ANY for each machine.
type params string

// pause is a parameter of every verb: the time until the next step.
const pause params = " then=1s|0s|0s|3ms|12ms|100ms|1s|3s|12s"

// choose returns random arguments.
func (p params) choose(r *rand.Rand, l layout) (list []script.Arg) {
	for field := range strings.FieldsSeq(string(p)) {
		key, text, _ := strings.Cut(field, "=")
		choices := l.expand(text)
		if value := choices[r.IntN(len(choices))]; value != choices[0] {
			list = append(list, script.Arg{Key: key, Value: value})
		}
	}
	return list
}

// resolve adds the defaults to a step's arguments.
func (p params) resolve(s script.Step, l layout) args {
	a := args{}
	for field := range strings.FieldsSeq(string(p)) {
		key, text, _ := strings.Cut(field, "=")
		a[key] = l.expand(text)[0]
	}
	for _, given := range s.Args {
		a[given.Key] = given.Value
	}
	return a
}

// args has a value for each parameter of a step.
type args map[string]string

func (a args) yes(key string) bool               { return a[key] == "yes" }
func (a args) number(key string) int             { return must(strconv.Atoi(a[key])) }
func (a args) duration(key string) time.Duration { return must(time.ParseDuration(a[key])) }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// companyParams belong to the step "company". far is the size of a second cluster behind a gateway.
const companyParams params = "nodes=1|1|3 far=0|0|0|1 shops=1|2|2|3 accounts=no|yes carrier=quic|tcp|any delay=5ms|40ms disks=0|1|2|3"

// layout names a company's machines.
type layout struct{ shops, hubs, far []string }

var largest = layout{numbered("shop", 3), numbered("hub", 3), numbered("far", 3)}

func layoutOf(a args) layout {
	return layout{largest.shops[:a.number("shops")], largest.hubs[:a.number("nodes")], largest.far[:a.number("far")]}
}

func numbered(prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint(prefix, i+1))
	}
	return names
}

func (l layout) all() []string { return slices.Concat(l.shops, l.hubs, l.far) }

// expand lists the choices of a parameter.
func (l layout) expand(text string) (choices []string) {
	groups := map[string][]string{"SHOP": l.shops, "HUB": l.hubs, "FAR": l.far, "ANY": l.all()}
	for choice := range strings.SplitSeq(text, "|") {
		if names, ok := groups[choice]; ok {
			choices = append(choices, names...)
		} else {
			choices = append(choices, choice)
		}
	}
	return choices
}
