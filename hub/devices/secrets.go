package devices

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"

	"petiole/internal/fleet/logins"
)

// secretKey is the key prefix of the secrets from which clients get their passwords. The secret's name follows it.
// No secret is ever shown, changed or removed, so a name means the same in each plan, and after each undo.
const secretKey = "secret/"

// SecretError says why a fleet file's secrets do not fit its users, or those that the hub has.
type SecretError struct{ error }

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

// addSecrets returns the changes that store the groups' new secrets. given has the texts of their files, by name.
func (s *state) addSecrets(groups []Group, given map[string]string) (changes []Entry, _ error) {
	done := map[string]bool{}
	for i := range groups {
		for _, name := range groups[i].Clients.SecretNames() {
			text, hasFile := given[name]
			if !hasFile || done[name] {
				continue
			}
			done[name] = true
			switch secret, err := logins.ParseSecret(text); {
			case err != nil:
				return nil, SecretError{fmt.Errorf("the secret %s: %w", name, err)}
			case s.secrets[name] == nil:
				changes = append(changes, entry(secretKey+name, secret.Text()))
			case s.secrets[name].Text() != secret.Text():
				return nil, SecretError{fmt.Errorf("the file of the secret %s differs from what the hub has, and a secret never changes: "+
					"give the new file a new name, and add that to `passwords`", name)}
			}
		}
	}
	return changes, nil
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
