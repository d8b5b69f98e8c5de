package accounts

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// edgesOf returns the edges that Check builds from the imports.
func edgesOf(list []Account) (edges []*edge) {
	for i, a := range list {
		for j, im := range a.Imports {
			if r, err := im.Route(a.Name); err == nil {
				edges = append(edges, &edge{Route: r, service: im.Service, account: i, imp: j})
			}
		}
	}
	return edges
}

// Checking thousands of accounts that import from thousands takes linear time: the quick pre-check
// rules out a cycle for every import, and its graph has about as many edges as there are imports.
func TestCheckOfManyAccounts(t *testing.T) {
	const n = 2000
	name := func(i int) string { return fmt.Sprint("A", i) }
	for what, account := range map[string]func(i int) Account{
		"all hear one and ask some": func(i int) Account {
			if i == 0 {
				return Account{Exports: []Export{{Subject: "news"}}}
			}
			return Account{Exports: []Export{{Subject: "ask", Service: true}}, Imports: []Import{
				{Account: name(0), Subject: "news"},
				{Account: name(i/2 + 1), Subject: "ask", Service: true, To: "next.ask"},
			}}
		},
		"one asks all, who ask it": func(i int) Account {
			if i > 0 {
				return Account{
					Exports: []Export{{Subject: "serve", Service: true}},
					Imports: []Import{{Service: true, Account: name(0), Subject: "q.>", To: "ask.>"}},
				}
			}
			hub := Account{Exports: []Export{{Subject: "q.>", Service: true}}}
			for j := 1; j < n; j++ {
				hub.Imports = append(hub.Imports, Import{Service: true, Account: name(j), Subject: "serve", To: "q." + name(j)})
			}
			return hub
		},
		"one has a subject for each, and hears all": func(i int) Account {
			if i > 0 {
				return Account{Exports: []Export{{Subject: "out"}}, Imports: []Import{{Account: name(0), Subject: "to." + name(i), To: "mine"}}}
			}
			var hub Account
			for j := 1; j < n; j++ {
				hub.Exports = append(hub.Exports, Export{Subject: "to." + name(j), Accounts: []string{name(j)}})
				hub.Imports = append(hub.Imports, Import{Account: name(j), Subject: "out", To: "from." + name(j)})
			}
			return hub
		},
	} {
		list := make([]Account, n)
		for i := range list {
			list[i] = account(i)
			list[i].Name = name(i)
		}
		if wrong := Check(list); wrong != nil {
			t.Errorf("%s: %v", what, wrong[0])
		}
		edges := edgesOf(list)
		net, _ := networkOf(edges)
		ways := 0
		for _, next := range net.next {
			ways += len(next)
		}
		if got := cycleCandidates(edges); len(got) > 0 || ways > 3*len(edges) {
			t.Errorf("%s: %d imports, of which %d are suspected, with %d ways", what, len(edges), len(got), ways)
		}
	}
}

// The quick pre-check, cycleCandidates, keeps every import that is part of a real cycle.
func TestSuspects(t *testing.T) {
	pattern := rapid.SampledFrom([]string{"a", "b", "a.*", "*.a", "a.b", "*.*", "a.>", ">", "*", "b.>", "*.>", "a.*.b"})
	rapid.Check(t, func(t *rapid.T) {
		list := make([]Account, rapid.IntRange(1, 5).Draw(t, "accounts"))
		for i := range list {
			list[i].Name = fmt.Sprint("A", i)
			for range rapid.IntRange(0, 3).Draw(t, "imports") {
				list[i].Imports = append(list[i].Imports, Import{
					Account: fmt.Sprint("A", rapid.IntRange(0, len(list)-1).Draw(t, "from")),
					Subject: pattern.Draw(t, "subject"), To: pattern.Draw(t, "to"), Service: rapid.Bool().Draw(t, "service"),
				})
			}
		}
		circles := func(edges []*edge) (found []string) {
			g := graph{}
			for _, e := range edges {
				if path := g.add(e); path != nil {
					found = append(found, fmt.Sprint(e.account, e.imp, strings.Join(path, " ")))
				}
			}
			return found
		}
		edges := edgesOf(list)
		if all, few := circles(edges), circles(cycleCandidates(edges)); !slices.Equal(all, few) {
			t.Fatalf("%q among all, %q among the suspects", all, few)
		}
	})
}
