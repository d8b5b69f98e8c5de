package main

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"unicode"

	"petiole/hub/devices"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
)

// tokenChooser decides what {name} stands for in one command. A name keeps its usual token wherever
// that works, because scripts and rights rely on it. Otherwise the edge gets another for good.
type tokenChooser struct {
	edges
	needed bool // the command has {name}, or gives a JetStream domain
	raw    bool // the command takes a name unchanged if it can
	// users counts the names that have each token, by account, with those that the command lists.
	users  func() map[[2]string]int
	chosen map[string]string // by name, the tokens that differ from it
}

func (e edges) newTokenChooser(needed, raw bool, account string, listed []invite.Name) *tokenChooser {
	return &tokenChooser{edges: e, needed: needed, raw: raw, chosen: map[string]string{}, users: sync.OnceValue(func() map[[2]string]int {
		targets := e.invited.Targets()
		for _, n := range listed {
			targets = append(targets, devices.Target{Name: n.Name, Rights: devices.Rights{Account: account}})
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

// expand returns an edge's rights. build makes them from the word that {name} stands for. current
// holds the edge's rights so far, or only its account.
func (c *tokenChooser) expand(name string, current *devices.Rights, build func(word string) (devices.Rights, error)) (devices.Rights, error) {
	token := plan.Token(name)
	with := func(token string) (devices.Rights, error) {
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
	works := err == nil && checkRights(&r) == nil && (!r.Manage || c.checkDomain(token) == nil)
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

// writeToken tells the operator an edge's token, unless that is empty.
func writeToken(out io.Writer, name, token string) {
	if token != "" {
		fmt.Fprintf(out, "hub: {name} is %s for %q\n", token, name)
	}
}
