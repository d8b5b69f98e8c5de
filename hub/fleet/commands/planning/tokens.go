package planning

import (
	"bytes"
	"encoding/json"
	"strings"
	"sync"
	"unicode"

	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
)

// tokenChooser decides what {name} stands for in one command. A name keeps its usual token wherever
// that works, because scripts and rights rely on it. Otherwise the edge gets another for good.
type tokenChooser struct {
	*Planner
	needed bool // the command has {name}, or gives a JetStream domain
	raw    bool // the command takes a name unchanged if it can
	// users counts the names that have each token, by account, with those that the command lists.
	users  func() map[[2]string]int
	chosen map[string]string // by name, the tokens that differ from it
}

func (p *Planner) newTokenChooser(needed, raw bool, account string, listed []invite.Name) *tokenChooser {
	return &tokenChooser{Planner: p, needed: needed, raw: raw, chosen: map[string]string{}, users: sync.OnceValue(func() map[[2]string]int {
		targets := p.Registry.Targets()
		for _, n := range listed {
			targets = append(targets, registry.Target{Name: n.Name, Account: account})
		}
		seen, users := map[string]bool{}, map[[2]string]int{}
		for _, t := range targets {
			if !seen[t.Name] {
				seen[t.Name] = true
				users[[2]string{t.Account, t.TokenOf(t.Name)}]++
			}
		}
		return users
	})}
}

// forGroup returns a chooser for the rights that a group gives. It shares its choices with c.
func (c tokenChooser) forGroup(g *registry.Group, raw bool) *tokenChooser {
	c.needed, c.raw = g.Manage || mentions(g.Rights, "{name}"), raw
	return &c
}

// expand returns an edge's rights. build makes them from the word that {name} stands for. current
// holds the edge's rights so far, or only its account.
func (c *tokenChooser) expand(name string, current *registry.Rights, build func(word string) (registry.Rights, error)) (registry.Rights, error) {
	token := plan.Token(name)
	with := func(token string) (registry.Rights, error) {
		r, err := build(token)
		r.Token = token
		c.note(name, token)
		return r, err
	}
	if current.Token != "" {
		return with(current.Token)
	}
	r, err := build(name)
	blank := strings.HasPrefix(token, "_") // the token has lost its first letter
	if !c.needed || token == name && !blank {
		return r, err
	}
	foreign := strings.ContainsFunc(name, func(r rune) bool { return r > unicode.MaxASCII })
	shared := foreign && c.users()[[2]string{current.Account, token}] > 1
	works := err == nil && CheckRights(&r) == nil && (!r.Manage || c.checkDomain(token) == nil)
	switch {
	case works && c.raw:
		return r, nil
	case works && !shared, current.UsesToken(name):
		c.note(name, token)
		return r, err
	case blank || shared:
		return with(plan.Spell(name))
	}
	return with(token)
}

func (c *tokenChooser) note(name, token string) {
	if c.needed && token != name {
		c.chosen[name] = token
	}
}

// mentions reports whether any string in request contains placeholder.
func mentions(request any, placeholder string) bool {
	text, _ := json.Marshal(request) // cannot fail: the request was decoded from JSON
	return bytes.Contains(text, []byte(placeholder))
}

// checkPlaceholders returns an error if a request has an unknown placeholder. Taken literally, it
// would give all edges the same subjects. An invitation with nothing but exports may have other words
// in braces, but no other spelling of {name} or {n}.
func checkPlaceholders(request any, exportsOnly bool) error {
	if r, ok := request.(registry.Rights); ok { // `to` has placeholders of its own, and only `from` takes these
		var from []string
		for _, im := range r.OrderImports() {
			from = append(from, im.From())
		}
		r.Plan = r.WithoutOrders()
		request = []any{r, from}
	}
	text, _ := json.Marshal(request) // cannot fail: the request was decoded from JSON
	for _, m := range plan.BracedWord().FindAllStringSubmatch(string(text), -1) {
		misspelled := plan.HasPlaceholder("{" + strings.ToLower(m[1]) + "}")
		if !plan.HasPlaceholder(m[0]) && (misspelled || !exportsOnly) {
			return commands.Usage("%.64s is no placeholder: write {name} for the edge's name, or {n} for its number", m[0])
		}
	}
	return nil
}

// targets returns the streams that the exports fill for the edge for which {name} stands for word.
func targets(exports []plan.Export, word string) (streams []string) {
	for _, x := range exports {
		to, _ := plan.Expand(x.To, word) // the caller has expanded the export itself
		streams = append(streams, to)
	}
	return streams
}
