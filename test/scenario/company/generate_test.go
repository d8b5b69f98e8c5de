package company

import (
	"math/rand/v2"
	"slices"

	"petiole/test/scenario/script"
)

// generate returns the history of a seed. If only is not empty, it names the activities. If frequent is not
// empty, it names a trouble that the history has often.
//
// A history has few activities and few kinds of trouble. They then meet often, and one excused loss
// does not hide all others.
func generate(seed uint64, only []string, frequent string) script.History {
	r := rand.New(rand.NewPCG(seed, 0))
	head := script.Step{Verb: "company", Args: companyParams.choose(r, largest)}
	h, l := script.History{head}, layoutOf(companyParams.resolve(head, largest))

	used := sample(r, kinds[:len(kinds)-2], 1+r.IntN(3))
	if seed%5 == 0 { // the books judge other activities too, so they get a fixed share
		used[0] = booksKind
	}
	if seed%7 == 3 { // the logins disturb no other activity
		used = append(used, loginsKind)
	}
	if len(only) > 0 {
		used = slices.DeleteFunc(slices.Clone(kinds), func(k kind) bool { return !slices.Contains(only, k.name) })
	}
	var work [][]verb
	for _, k := range used {
		h = append(h, script.Step{Verb: "use-" + k.name, Args: k.options.choose(r, l)})
		work = append(work, k.make().verbs())
	}
	all := new(company).verbs()
	troubles := sample(r, all, r.IntN(5))
	if i := slices.IndexFunc(all, func(v verb) bool { return v.name == frequent }); i >= 0 {
		troubles = append(troubles, all[i], all[i])
	}
	for range 20 + r.IntN(30*len(work)) {
		verbs := work[r.IntN(len(work))]
		if len(troubles) > 0 && r.IntN(4) == 0 {
			verbs = troubles
		}
		v := weighted(r, verbs)
		h = append(h, script.Step{Verb: v.name, Args: (v.params + pause).choose(r, l)})
	}
	return h
}

// sample returns up to n different elements.
func sample[T any](r *rand.Rand, list []T, n int) (chosen []T) {
	for _, i := range r.Perm(len(list))[:min(n, len(list))] {
		chosen = append(chosen, list[i])
	}
	return chosen
}

func weighted(r *rand.Rand, verbs []verb) verb {
	var lots []verb
	for _, v := range verbs {
		lots = append(lots, slices.Repeat([]verb{v}, v.weight)...)
	}
	return lots[r.IntN(len(lots))]
}
