package uplink

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"petiole/internal/config"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
	"petiole/node"
	"petiole/sync/logs"
)

// SaveConsent records in the store of a joined edge whether its hub may read the log, and which keys
// may sign upgrades. A nil field of given keeps the saved value. Its errors carry exit codes.
func SaveConsent(m node.Machine, cfg *config.Config, given config.Choices) error {
	store := storeOf(cfg, m.WithDefaults().Disk)
	choices, _, err := store.readChoices()
	if err != nil {
		return node.Exit(node.ExitConfig, err)
	}
	choices.Plan = cmp.Or(choices.Plan, plan.Ask) // as without the file
	choices.SetConsent(given)
	err = store.writeChoices(choices)
	if err == nil && !cfg.ConsentWith(choices).Logs {
		err = logs.Discard(store.disk, store.dir)
	}
	if err != nil {
		return node.Exit(node.ExitCannotStore, fmt.Errorf("%w; run the command as the user that runs the edge, or as root", err))
	}
	return nil
}

// applyWithdrawal ends the consent that link.conf no longer gives, even if the edge's own file is
// invalid. It runs under the node's lock for changes.
func (u *Uplink) applyWithdrawal() {
	c := u.node.Config()
	if !c.Joined() {
		return
	}
	if choices, _, err := u.store().readChoices(); err == nil {
		u.node.SetConfigLocked(c.WithdrawConsent(c.ConsentWith(choices)))
	}
}

// pinsFile lists the certificates that the hub has had since the edge has joined it, the newest first.
// The link has them too, but in a database that `edge join` cannot open beside a running edge.
const pinsFile = "hub.pins"

// maxPins bounds the learned pins in [pinsFile].
const maxPins = 64

// hubOf identifies the hub of an uplink, which may be nil.
func (s joinedStore) hubOf(up *config.Uplink) logs.Hub {
	switch {
	case up == nil:
		return nil
	case up.Pinned == "":
		return up.URLs
	}
	configured := logs.Hub(strings.Fields(up.Pinned))
	text, _ := s.readFile(pinsFile) // there is none before the first rotation
	learned := logs.Hub(strings.Fields(string(text)))
	if configured.Differs(learned) { // they are an earlier hub's
		return configured
	}
	return append(learned, notIn(learned, configured)...)
}

func notIn(known, pins []string) []string {
	return slices.DeleteFunc(slices.Clone(pins), func(pin string) bool { return slices.Contains(known, pin) })
}

// notePins records the certificates that the hub announces, so that its consent outlasts a rotation.
func (u *Uplink) notePins(up *config.Uplink, pins []string) {
	c := u.node.Config()
	if !c.Link.SharesLogs() && len(c.Link.Upgrades) == 0 {
		return
	}
	store := u.store()
	known := store.hubOf(up)
	fresh := notIn(known, pins)
	if len(fresh) == 0 {
		return
	}
	all := slices.Concat(fresh, known[:min(len(known), maxPins)])
	all = append(all, notIn(all, strings.Fields(up.Pinned))...)
	if err := store.writeFile(pinsFile, []byte(strings.Join(all, "\n")+"\n")); err != nil {
		u.node.Log.Warn("cannot record the hub's new certificate; if the edge joins it again, repeat --logs and --upgrades", "error", err)
	}
}

// LeavesHub reports whether the edge has joined a hub that is not known to be the token's. Joining then
// ends the saved consent.
func LeavesHub(cfg *config.Config, t *invite.Token) bool { return storeOf(cfg, nil).leavesHub(t) }

func (s joinedStore) leavesHub(t *invite.Token) bool {
	text, err := s.readFile(config.JoinedFile)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	up, _, err := config.Joined(config.JoinedFile, text)
	invited := logs.Hub(t.Pins)
	if len(invited) == 0 {
		invited = t.URLs
	}
	return err != nil || s.hubOf(up).Differs(invited)
}
