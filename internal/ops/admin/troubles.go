package admin

import (
	"cmp"
	"slices"
	"strings"

	"petiole/internal/access/accounts"
	"petiole/internal/health"
)

// Trouble is a failing condition, in the form of `status --check --json` and of the status's older fields.
type Trouble struct {
	Severe bool        `json:"severe"`         // the problem causes messages to be refused or not delivered
	Text   string      `json:"text"`           // describes the cause and the remedy
	Code   health.Code `json:"code,omitempty"` // empty before 0.5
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
func (st *Status) Troubles() []Trouble { return TroublesOf(st.AllConditions()) }

// AllConditions returns st.Conditions. It translates the status of a program before 0.5, which has none.
func (st *Status) AllConditions() health.List {
	if st.Conditions != nil {
		return st.Conditions
	}
	list := slices.Concat(st.PartConditions(), conditionsOf(st.Problems), st.ClusterConditions())
	for i := range st.Sinks {
		s := &st.Sinks[i]
		for _, text := range s.Problems {
			list.Add(health.Other.New("sink %s: %s", accounts.Label(s.Account, s.Name), text))
		}
	}
	for _, advice := range st.HubAdvice {
		list.Add(health.Other.New("hub: %s", advice))
	}
	for _, a := range st.Attention {
		repeated := slices.ContainsFunc(list, func(c health.Condition) bool { return c.Code == health.MQTTLost && strings.HasSuffix(c.Text, a.Advice) })
		if a.Stream != "" {
			list.Add(health.StreamDamaged.New("stream %s: %s", a.Stream, a.Advice))
		} else if !a.Shared && !repeated {
			list.Add(health.Other.New("edge %s: %s", a.Edge, a.Advice))
		}
	}
	list.Sort()
	return list
}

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
