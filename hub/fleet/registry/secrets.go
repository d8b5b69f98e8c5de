package registry

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"petiole/internal/fleet/logins"
)

// secretKey is the key prefix of the secrets from which clients get their passwords. The secret's name follows it.
// No secret is ever shown or removed, and its passwords stay. So a name means the same in each plan, and after each undo.
// Only a restored hub can have taken a wrong file for a name, which [Update.Disputed] corrects.
const secretKey = "secret/"

// SecretError says why a fleet file's secrets do not fit its users, or those that the hub has.
type SecretError struct{ error }

// Secrets returns the stored secrets.
func (r *Registry) Secrets() logins.Secrets { return r.state.Load().secrets }

// Clients returns a device's users, with those that its plans have removed.
func (r *Registry) Clients(d *Device) *logins.Set {
	return d.Clients.Following(r.state.Load().removed[d.Name])
}

// applySecrets returns the secrets after the changes. An unreadable one counts as absent.
func applySecrets(before logins.Secrets, changes []Entry) logins.Secrets {
	var next logins.Secrets
	for _, c := range changes {
		name, ok := strings.CutPrefix(c.Key, secretKey)
		if !ok {
			continue
		}
		if next == nil {
			next = logins.Secrets{}
			maps.Copy(next, before)
		}
		delete(next, name)
		var text string
		_ = json.Unmarshal(c.Value, &text) // no empty text is a secret
		if s, err := logins.ParseSecret(text); err == nil {
			next[name] = s
		}
	}
	if next == nil {
		return before
	}
	return next
}

// addSecrets returns the changes that store the groups' new and corrected secrets.
func (s *state) addSecrets(groups []Group, u *Update, targets []Target) (changes []Entry, _ error) {
	done := map[string]bool{}
	for i := range groups {
		for _, name := range groups[i].Clients.SecretNames() {
			text, hasFile := u.Secrets[name]
			if !hasFile || done[name] {
				continue
			}
			done[name] = true
			stored := s.secrets[name]
			switch secret, err := logins.ParseSecret(text); {
			case err != nil:
				return nil, SecretError{fmt.Errorf("the secret %s: %w", name, err)}
			case stored != nil && stored.Text() == secret.Text():
			case secret.IsWeak() && !u.TakeWeak && !s.secrets.Has(secret.Text()):
				return nil, SecretError{fmt.Errorf("the secret %s %s: %s, or add --force if devices have its passwords already", name, logins.Weakness, logins.MakeSecret)}
			case stored == nil, secret.DropsName(stored), u.Disputed != nil && u.Disputed(name, targets):
				changes = append(changes, entry(secretKey+name, secret.Text()))
			default:
				return nil, SecretError{fmt.Errorf("the file of the secret %s differs from what the hub has, and a secret never changes: "+
					"give the new file a new name, and add that to `passwords`", name)}
			}
		}
	}
	return changes, nil
}

// correctedSecrets names the set's secrets that give other passwords in next than the stored ones.
func (s *state) correctedSecrets(next logins.Secrets, set *logins.Set) []string {
	return slices.DeleteFunc(set.SecretNames(), func(name string) bool {
		stored, secret := s.secrets[name], next[name]
		return stored == nil || secret == stored || secret.DropsName(stored)
	})
}

// checkSoleLines is [logins.Secrets.CheckSoleLines] for each edge that the groups may ever match. With a pattern, a
// placeholder stands for many users, and so fits no single line.
func checkSoleLines(secrets logins.Secrets, groups []Group) error {
	for i := range groups {
		g := &groups[i]
		mistake := secrets.CheckSoleLines(g.Clients)
		if mistake == nil {
			continue
		}
		for _, edge := range g.Edges {
			r, err := g.Expand(edge)
			if err != nil || strings.Contains(edge, "*") {
				return SecretError{mistake}
			}
			if err := secrets.CheckSoleLines(r.Clients); err != nil {
				return SecretError{err}
			}
		}
	}
	return nil
}

// checkSecrets returns an error unless each user of the groups and the updates gets all its passwords.
func checkSecrets(secrets logins.Secrets, groups []Group, updates []Updated) error {
	for i := range groups {
		if err := secrets.CheckNames(groups[i].Clients); err != nil {
			return SecretError{err}
		}
	}
	for i := range updates {
		if u := &updates[i]; u.Changed {
			if err := secrets.CheckUsers(u.Clients); err != nil {
				return SecretError{fmt.Errorf("edge %q: %w", u.Name, err)}
			}
		}
	}
	return nil
}
