package config

import (
	"errors"
	"slices"

	"petiole/internal/fleet/release"
	"petiole/internal/nats/access/secret"
)

// logsKey is the owner's consent that the hub reads the edge's log.
func logsKey(to **bool) key {
	return key{names: []string{"logs"}, accepts: "true or false", set: optionalBoolKey(to)}
}

// upgradesKey lists the keys whose releases the edge may run. An empty list is not nil, so that it
// overrides the list in [LinkFile].
func upgradesKey(to *[]string) key {
	return key{names: []string{"upgrades"}, accepts: "a list of public release keys, or false", set: func(d *decoder, v value, accepts string) {
		*to = []string{}
		if on, isBool := v.raw.(bool); isBool && !on {
			return
		}
		d.list(v, func(item value) {
			text, _ := item.raw.(string)
			if err := CheckReleaseKey(text); err != nil {
				d.fail(item, err.Error(), accepts, "")
			} else if !slices.Contains(*to, text) {
				*to = append(*to, text)
			}
		})
	}}
}

// CheckReleaseKey returns an error unless text is the public key of a signer of releases. The
// error never contains text.
func CheckReleaseKey(text string) error {
	switch {
	case secret.HasKey(text):
		return errors.New("is a private key, which no edge may have; use its public key")
	case release.CheckKey(text) != nil:
		return errors.New("is not the public key that signs your releases; copy all of its 56 characters, which begin with O")
	}
	return nil
}

// Consent is what an edge's owner lets the hub do.
type Consent struct {
	Logs     bool     // read the log
	Upgrades []string // install releases that these keys have signed
}

// Consent returns the consent that is in force.
func (c *Config) Consent() Consent { return Consent{c.Link.SharesLogs(), c.Link.Upgrades} }

// ConsentWith returns the consent that a joined edge would have with other choices.
func (c *Config) ConsentWith(choices Choices) Consent {
	l := choices.AddTo(c.joined.link)
	return Consent{l.SharesLogs(), l.Upgrades}
}

// WithdrawConsent returns c with no more consent than left. It grants nothing, because a grant may
// rely on other changes, such as a new `deny`.
func (c *Config) WithdrawConsent(left Consent) *Config {
	next := *c
	next.limitConsent(left)
	if next.Link.SharesLogs() == c.Link.SharesLogs() && len(next.Link.Upgrades) == len(c.Link.Upgrades) {
		return c
	}
	if c.joined != nil {
		next.joined = new(*c.joined)
		next.joined.consentLeft = new(next.Consent())
	}
	return &next
}

func (c *Config) limitConsent(left Consent) {
	if c.Link.SharesLogs() && !left.Logs {
		c.Link.Logs = nil
	}
	c.Link.Upgrades = slices.DeleteFunc(slices.Clone(c.Link.Upgrades), func(key string) bool { return !slices.Contains(left.Upgrades, key) })
}
