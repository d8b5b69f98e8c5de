package operator

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/nats-io/jwt/v2"

	"petiole/internal/base/lazyregexp"
)

// field matches a placeholder, such as {{name()}} or {{tag(x)}}, in the permission template of a
// scoped signing key.
var field = lazyregexp.New(`{{([^}]+)}}`)

// maxFilled limits the number of subjects that one allow or deny list of a permission template may
// expand to. They multiply, because a tag may have several values, and a subject may use several
// tags.
const maxFilled = 4096

// fill expands the placeholders in p, the permission template of a scoped signing key, for the user
// u.
//
// A placeholder yields one subject for each of its values. If it has no value, its entry is dropped
// from an allow list. In a deny list that is an error, because dropping the entry would permit
// more. [permissions] validates the resulting subjects.
func (a *Account) fill(p *jwt.Permissions, u *jwt.UserClaims) error {
	for _, s := range []*jwt.Permission{&p.Pub, &p.Sub} {
		allow, _, err := a.filled(s.Allow, u)
		if err != nil {
			return err
		}
		deny, missing, err := a.filled(s.Deny, u)
		if err != nil {
			return err
		}
		if missing != "" {
			return fmt.Errorf("the deny entry %q expands to no subject for the user: a name or tag is missing or contains a space", missing)
		}
		if len(s.Allow) > 0 && len(allow) == 0 {
			deny = append(deny, ">")
		}
		s.Allow, s.Deny = allow, deny
	}
	return nil
}

// filled returns a list of subjects with their placeholders expanded. The result missing is an
// entry of the list whose placeholder had no value, or an unusable one.
func (a *Account) filled(list []string, u *jwt.UserClaims) (full []string, missing string, err error) {
	for _, entry := range list {
		made := []string{entry}
		for _, f := range field().FindAllStringSubmatch(entry, -1) {
			if !strings.Contains(made[0], f[0]) {
				continue // this placeholder occurs more than once, and has already been replaced
			}
			values, err := a.values(strings.TrimSpace(f[1]), u)
			if err != nil {
				return nil, "", fmt.Errorf("%q: %w", entry, err)
			}
			// Treat a value with a space as unusable. A subject cannot contain one, and the text
			// after it would be read as a queue group.
			if slices.ContainsFunc(values, hasBlank) {
				values, missing = slices.DeleteFunc(values, hasBlank), entry
			}
			var next []string
			for _, s := range made {
				for _, v := range values {
					if len(next)+len(full) >= maxFilled {
						return nil, "", fmt.Errorf("%q: the tags make more than %d subjects", entry, maxFilled)
					}
					next = append(next, strings.ReplaceAll(s, f[0], v))
				}
			}
			made = next
			if len(made) == 0 {
				break
			}
		}
		if len(made) == 0 {
			missing = entry
		}
		full = append(full, made...)
	}
	return full, missing, nil
}

// values returns the values of a placeholder.
func (a *Account) values(op string, u *jwt.UserClaims) ([]string, error) {
	name, arg, _ := strings.Cut(op, "(")
	arg, closed := strings.CutSuffix(arg, ")")
	tags := func(of []string) (values []string) {
		for _, t := range of {
			if v, ok := strings.CutPrefix(t, strings.ToLower(arg)+":"); ok {
				values = append(values, v)
			}
		}
		return values
	}
	switch name = strings.ToLower(name); {
	case !closed:
	case name == "tag":
		return tags(u.Tags), nil
	case name == "account-tag":
		return tags(a.Tags), nil
	case arg != "":
	case name == "name":
		return oneToken(u.Name)
	case name == "subject":
		return []string{u.Subject}, nil
	case name == "account-name": // an account's name may contain dots, unlike a user's: the account's signer chose it, and it is the same for all users
		return []string{a.Name}, nil
	case name == "account-subject":
		return []string{a.Key}, nil
	}
	return nil, fmt.Errorf("{{%s}} is not known; there are name(), subject(), account-name(), account-subject(), tag(KEY) and account-tag(KEY)", op)
}

// oneToken returns a user's name as the value of a placeholder. It rejects a name with dots or
// wildcards, because the resulting permission could cover the subjects of other users.
func oneToken(name string) ([]string, error) {
	if name == "*" || name == ">" || strings.Contains(name, ".") || field().MatchString(name) {
		return nil, fmt.Errorf("the name %q is not one token of a subject; choose one without dots or wildcards, or use a tag", name)
	}
	return []string{name}, nil
}

func hasBlank(s string) bool { return strings.ContainsFunc(s, unicode.IsSpace) }
