package planning

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"petiole/hub/devices"
	"petiole/hub/fleetfile"
	"petiole/internal/fleet/logins"
)

// adviceOnHashes warns of the password hashes that a change gives to a group or an edge.
func adviceOnHashes(p *devices.Proposal) []string {
	added := map[string]bool{}
	add := func(next *logins.Set, had []string) {
		for _, name := range next.SecretNames() {
			if s := p.Secrets[name]; s != nil && s.IsHash() && !slices.Contains(had, name) {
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
	if len(added) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s: all edges of a group get the same password hash, so the thief of one edge can guess the whole group's password offline; "+
		"use a hash only for devices that cannot take a derived password", strings.Join(slices.Sorted(maps.Keys(added)), ", "))}
}

func secretNames(groups []devices.Group) (names []string) {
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
