package uplink

import (
	"errors"
	"log/slog"
	"os"
	"slices"
	"strings"

	"petiole/internal/app"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/storage/vfs"
	"petiole/sync/logs"
	"petiole/sync/session"
)

// logPolicy returns what the hub may see of the log under a configuration.
func logPolicy(c *config.Config) *logs.Policy {
	return &logs.Policy{Hub: hubOf(c.Uplink), Share: c.Link.SharesLogs(), Strict: len(c.Link.Deny) > 0, Secrets: secretsOf(c)}
}

// secretsOf returns the texts to mask. It omits a password that is a user's name, or a part of the
// edge's: a reader knows what belongs there, so the mask would reveal it.
func secretsOf(c *config.Config) []string {
	name := c.ServerName
	if c.Uplink != nil {
		name += " " + c.Uplink.Name
	}
	return slices.DeleteFunc(append(c.Secrets(), os.Getenv(JoinVariable)), func(s string) bool {
		return strings.Contains(name, s) || s == c.Auth.User || slices.ContainsFunc(c.Auth.Users, func(u config.User) bool { return u.Name == s })
	})
}

// reasonForHub returns a constant phrase, with as much of the detail as the hub may see.
func reasonForHub(c *config.Config, phrase, detail string) string {
	return logPolicy(c).Reason(phrase, detail)
}

// newRecorder returns what records the log of n for the hub. It opens nothing.
func newRecorder(n *app.Node) *logs.Recorder {
	o := logs.Options{Disk: n.Machine().Disk, Version: app.Version, CatchCrashes: n.OwnsProcess()}
	if js := n.Config().JetStream; js.Enabled {
		o.Store = js.StoreDir
	}
	return logs.NewRecorder(o)
}

// logService returns the link's service for the log.
func (u *Uplink) logService(budget func() *fleet.Budget) func(*session.Session) {
	return func(s *session.Session) { u.logs.Attach(s, budget) }
}

// recordLog is [app.Hooks.Log].
func (u *Uplink) recordLog() slog.Handler {
	u.applyLogPolicy()
	return u.logs.Handler()
}

// applyLogPolicy follows the node's configuration. It runs under the node's lock for changes.
func (u *Uplink) applyLogPolicy() {
	if err := u.logs.SetPolicy(logPolicy(u.node.Config())); err != nil && !errors.Is(err, vfs.ErrLocked) { // the store reports a second start
		u.node.Log.Warn("warnings and crashes cannot be saved for the hub; remove the cause, and reload", "error", err)
	}
}
