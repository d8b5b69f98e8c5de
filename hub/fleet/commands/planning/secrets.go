package planning

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"petiole/hub/fleet/fleetfile"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/logins"
)

// HasSecretCommand takes a secret's text, and answers whether the hub has stored it.
const HasSecretCommand = "fleet-has-secret"

func (p *Planner) hasSecret(_ context.Context, text string) (bool, error) {
	return p.Registry.Secrets().Has(text), nil
}

// adviceOnSecrets warns of the secrets that a change gives to a group or an edge.
func adviceOnSecrets(p *registry.Proposal) []string {
	added := addedSecrets(p)
	return append(adviceOnHashes(p.Secrets, added), adviceOnCopies(p.Secrets, added)...)
}

// addedSecrets returns the sorted names of the secrets that a change gives to a group or an edge.
func addedSecrets(p *registry.Proposal) []string {
	added := map[string]bool{}
	add := func(next *logins.Set, had []string) {
		for _, name := range next.SecretNames() {
			if p.Secrets[name] != nil && !slices.Contains(had, name) {
				added[name] = true
			}
		}
	}
	stored := secretNames(p.Groups)
	for i := range p.NextGroups {
		add(p.NextGroups[i].Clients, stored)
	}
	for i := range p.Updates {
		if u := &p.Updates[i]; u.Changed {
			add(u.Clients, u.Before.Clients.SecretNames())
		}
	}
	return slices.Sorted(maps.Keys(added))
}

func adviceOnHashes(secrets logins.Secrets, added []string) []string {
	hashes := slices.DeleteFunc(slices.Clone(added), func(name string) bool { return !secrets[name].IsHash() })
	if len(hashes) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s: all edges of a group get the same password hash, so the thief of one edge can guess the whole group's password offline; "+
		"use a hash only for devices that cannot take a derived password", strings.Join(hashes, ", "))}
}

// adviceOnCopies warns of each added secret that equals another, also one that is no longer in use.
func adviceOnCopies(secrets logins.Secrets, added []string) (advice []string) {
	namesOf := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(secrets)) {
		text := secrets[name].Text()
		namesOf[text] = append(namesOf[text], name)
	}
	for _, name := range added {
		text := secrets[name].Text()
		if names := namesOf[text]; len(names) > 1 {
			advice = append(advice, fmt.Sprintf("the secrets %s are equal, so they give the same passwords, and a change between them shuts no client out; for new passwords, take a new name, and %s",
				strings.Join(names, " and "), logins.MakeSecret))
		}
		delete(namesOf, text)
	}
	return advice
}

func secretNames(groups []registry.Group) (names []string) {
	for i := range groups {
		names = append(names, groups[i].Clients.SecretNames()...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// assumeSecrets returns the file's secrets, with a stand-in for each that only a hub has.
func assumeSecrets(f *fleetfile.File) map[string]string {
	all := map[string]string{}
	for _, name := range secretNames(f.Groups) {
		all[name] = strings.Repeat("0", 64)
	}
	maps.Copy(all, f.Secrets)
	return all
}
