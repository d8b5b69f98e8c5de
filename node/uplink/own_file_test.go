package uplink

import (
	"testing"

	"petiole/internal/config"
	"petiole/internal/fleet/plan"
)

func TestSettingsThatNeedTheFile(t *testing.T) {
	for l, want := range map[*plan.Local]bool{
		{Deny: []string{}}: false,
		{Plan: plan.Accept, Logs: new(true), Manage: new(true)}: false,
		{Logs: new(false)}:                true,
		{Upgrades: []string{}}:            true,
		{Budget: plan.Budget{Monthly: 1}}: true,
		{OwnLinger: true}:                 true,
		{OwnLinger: true, Linger: 1}:      false,
		{Transport: "tcp"}:                true,
		{Proxy: "http://proxy.example"}:   true,
		{Live: []plan.Live{{Up: "a"}}}:    true,
	} {
		if got := shapesLink(&config.Config{Link: *l}); got != want {
			t.Errorf("%+v: %t", *l, got)
		}
	}
}
