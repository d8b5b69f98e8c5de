package admin

import (
	"cmp"
	"slices"

	"petiole/internal/base/health"
)

// Trouble is a failing condition, in the form of `status --check --json` and of the status's older fields.
type Trouble struct {
	Severe bool        `json:"severe"` // the problem causes messages to be refused or not delivered
	Text   string      `json:"text"`   // describes the cause and the remedy
	Code   health.Code `json:"code,omitempty"`
}

// TroublesOf returns the conditions that fail the check. It omits those for which a shared cause stands.
func TroublesOf(conditions health.List) []Trouble {
	list := []Trouble{}
	for _, c := range conditions {
		if c.Fails() && !c.Shared {
			list = append(list, Trouble{Severe: c.Severity == health.Severe, Text: c.Message(), Code: c.Code})
		}
	}
	return list
}

// conditionsOf is the reverse of [TroublesOf].
func conditionsOf(troubles []Trouble) (list health.List) {
	for _, t := range troubles {
		c := cmp.Or(t.Code, health.Other).New("%s", t.Text)
		if t.Severe {
			c.Severity = health.Severe
		}
		list.Add(c)
	}
	return list
}

// Troubles returns what `status --check` reports, severe problems first.
func (st *Status) Troubles() []Trouble { return TroublesOf(st.Conditions) }

// PartConditions returns the conditions that follow from the status's parts about the node itself.
func (st *Status) PartConditions() health.List {
	list := slices.Concat(st.JetStream.Conditions(), st.LeafNodes.conditions(), st.MQTT.conditions(st.Imports))
	if st.Edges != nil && st.Edges.Down != "" {
		list.Add(health.EdgePortDown.New("%s", st.Edges.Down))
	}
	if st.Refused != nil {
		for _, reason := range st.Refused.Reasons {
			list.Add(health.ReloadRefused.New("the previous configuration is in force, because the reload failed: %s", reason))
		}
	}
	for _, text := range st.NameConflicts {
		list.Add(health.NameContested.New("%s", text))
	}
	return list
}
