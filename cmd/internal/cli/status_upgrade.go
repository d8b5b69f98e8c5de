package cli

import (
	"cmp"

	"petiole/internal/fleet"
)

// UpgradeText describes an edge's upgrade from its hub, for the edge's owner.
func UpgradeText(u *fleet.Upgrade) string {
	release := cmp.Or(u.Version, "the hub's release")
	text := cmp.Or(map[fleet.UpgradeState]string{
		fleet.UpgradeImpossible: "not possible",
		fleet.UpgradeIdle:       "allowed, and none is ordered",
		fleet.UpgradeFetching:   release + " is crossing the line",
		fleet.UpgradeWaiting:    release + " is next",
		fleet.UpgradeReady:      release + " is ready, and waits for its turn",
		fleet.UpgradeTrying:     release + " is on trial",
		fleet.UpgradeDone:       release + " is confirmed",
		fleet.UpgradeRefused:    release + " is refused",
		fleet.UpgradeFailed:     release + " has failed, and " + u.Running + " runs",
	}[u.State], string(u.State))
	if u.Reason != "" {
		text += ": " + u.Reason
	}
	if u.Missing != "" {
		text += "; the confirmed release " + u.Missing + " is missing, damaged or cannot start"
	}
	return text
}
