package uplink

import (
	"errors"
	"log/slog"
	"os"
	"slices"
	"strings"
	"unicode"

	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/node"
	"petiole/storage/vfs"
	"petiole/sync/logs"
	"petiole/sync/session"
)

// logPolicy returns what the hub may see of the log under a configuration.
func logPolicy(c *config.Config) *logs.Policy {
	return &logs.Policy{Share: c.Link.SharesLogs(), Strict: len(c.Link.Deny) > 0, Secrets: secretsOf(c)}
}

// commonWords occur in the log of any edge.
const commonWords = "petiole edge hub nats mqtt mqtts ws wss tls tcp quic http https jetstream leafnodes always link stream streams"

// secretsOf returns the texts to mask. It omits a password that the log has as a word of its own, or
// as a part of the edge's name: a reader knows what belongs there, so the mask would reveal it.
func secretsOf(c *config.Config) []string {
	name := c.ServerName
	if c.Uplink != nil {
		name += " " + c.Uplink.Name
	}
	known := knownWords(c)
	return slices.DeleteFunc(append(c.Secrets(), os.Getenv(JoinVariable)), func(s string) bool {
		return strings.Contains(name, s) || slices.Contains(known, s)
	})
}

// knownWords returns the names that the log has from the configuration, and their words.
func knownWords(c *config.Config) []string {
	users := []string{c.Auth.User}
	for _, u := range slices.Concat(c.Auth.Users, c.LeafNodes.Users) {
		users = append(users, u.Name)
	}
	names := []string{commonWords, c.Host, c.Path, c.JetStream.StoreDir}
	for i := range c.Accounts {
		names = append(names, c.Accounts[i].Name)
	}
	for i := range c.Exports {
		x := &c.Exports[i]
		names = append(names, slices.Concat([]string{x.Stream, x.To, x.RawTo}, x.Subjects, x.Except)...)
	}
	link := c.LinkSettings()
	for _, im := range link.Imports {
		names = append(names, im.Stream, im.Name())
	}
	for _, entry := range link.Live {
		names = append(names, entry.Subject())
	}
	words := strings.FieldsFunc(strings.Join(names, " "), func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	return slices.Concat(users, names, words)
}

// reasonForHub returns a constant phrase, with as much of the detail as the hub may see.
func reasonForHub(c *config.Config, phrase, detail string) string {
	return logPolicy(c).Reason(phrase, detail)
}

// newRecorder returns what records the log of n for the hub. It opens nothing.
func newRecorder(n *node.Node) *logs.Recorder {
	o := logs.Options{Disk: n.Machine().Disk, Version: node.Version, CatchCrashes: n.OwnsProcess(), IsCrash: node.IsCrash}
	if js := n.Config().JetStream; js.Enabled {
		o.Store = js.StoreDir
	}
	return logs.NewRecorder(o)
}

// logService returns the link's service for the log.
func (u *Uplink) logService(budget func() *fleet.Budget) func(*session.Session) {
	return func(s *session.Session) { u.logs.Attach(s, budget) }
}

// recordLog is [node.Hooks.Log].
func (u *Uplink) recordLog() slog.Handler {
	u.applyLogPolicy()
	return u.logs.Handler()
}

// applyLogPolicy follows the node's configuration. It runs under the node's lock for changes.
func (u *Uplink) applyLogPolicy() {
	c := u.node.Config()
	p := logPolicy(c)
	p.Hub = u.store().hubOf(c.Uplink)
	if err := u.logs.SetPolicy(p); err != nil && !errors.Is(err, vfs.ErrLocked) { // the store reports a second start
		u.node.Log.Warn("warnings and crashes cannot be saved for the hub; remove the cause, and reload", "error", err)
	}
}
