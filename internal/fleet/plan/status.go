package plan

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
)

// State says what an edge has done with a plan.
type State string

// The states of a plan.
const (
	Applied State = "applied" // the edge has applied the plan, except for the entries in Status.Refused
	Pending State = "pending" // the plan awaits the consent of the edge's owner, or has not reached the edge
	Refused State = "refused" // the edge keeps its previous plan
	TooNew  State = "too_new" // the edge's version is too old to understand the plan
)

// Status is an edge's response to a plan.
type Status struct {
	ID      string    `json:"id"` // the plan's hash
	State   State     `json:"state"`
	Reason  string    `json:"reason,omitempty"` // why the edge has not applied the plan, or its passwords; empty if the plan has not reached the edge yet
	Refused []Refusal `json:"refused,omitempty"`
	Warning string    `json:"warning,omitempty"` // why an applied plan will carry nothing, and the remedy
	Asks    bool      `json:"asks,omitempty"`    // the next plan will wait for the consent of the edge's owner
}

// ReasonOlder begins the reason for which an edge refuses the plan of a restored hub. Released edges
// send this text too.
const ReasonOlder = "it is older than the edge's plan"

// HasNewer reports whether the edge has refused the plan, because it runs a newer one. s may be nil.
func (s *Status) HasNewer() bool {
	return s != nil && s.State == Refused && strings.HasPrefix(s.Reason, ReasonOlder)
}

// ReasonOtherSecret is the reason, or its end, for which an edge keeps its own passwords of a secret, and not
// those of the plan. The hub recognizes the text, so it must not change.
func ReasonOtherSecret(name string) string {
	return "the hub's secret " + name + " is not the one that gave the edge its passwords; apply the fleet file with that secret's original file, or use a secret with a new name"
}

// HasOtherSecret reports whether the edge gives [ReasonOtherSecret]. s may be nil.
func (s *Status) HasOtherSecret(name string) bool {
	return s != nil && strings.HasSuffix(s.Reason, ReasonOtherSecret(name))
}

// HashOf returns the [Plan.Hash] of an encoded plan, which need not be valid.
func HashOf(encoded []byte) string {
	sum := sha256.Sum256(encoded)
	return hex.EncodeToString(sum[:8])
}

// Lines describes each entry of the plan in one line. The lines are safe to show if the plan is valid.
func (p *Plan) Lines() (lines []string) {
	add := func(entry string, details ...string) {
		if text := strings.Join(details, ""); text != "" {
			entry += " (" + text[len(", "):] + ")"
		}
		lines = append(lines, entry)
	}
	plain := p.WithoutOrders()
	for _, x := range plain.Exports {
		likeStream := len(x.Subjects) == 1 && !strings.ContainsAny(x.Subjects[0], ".*>")
		add("export "+x.String(), flag("a subject", likeStream), flag("except "+strings.Join(x.Except, ","), len(x.Except) > 0), optionsText(&x.ExportSettings))
	}
	for _, i := range plain.Imports {
		add("import "+i.String(), optionsText(&i))
	}
	for _, i := range p.OrderImports() {
		add(i.ordersLine())
	}
	for _, l := range p.Live {
		add(l.String(), optionsText(&l))
	}
	if p.Budget.Rate > 0 {
		add("rate " + p.Budget.Rate.String())
	}
	if p.Budget.Monthly > 0 {
		add("monthly " + p.Budget.Monthly.String())
	}
	if p.Linger != "" {
		add("linger " + string(p.Linger))
	}
	if p.Manage {
		add("manage: the hub's clients may read, change and delete the edge's streams")
	}
	if p.HubAPI {
		add("hub_api: the edge's clients may use the hub's JetStream")
	}
	return append(lines, p.Clients.Lines()...)
}

// optionsText lists the options of an entry, each after a comma.
func optionsText[T any](entry *T) (text string) {
	for key, v := range given(entry) {
		switch {
		case v == true, v == On:
			text += ", " + key
		case key == "reduce": // a rule has blanks and commas
			text += fmt.Sprintf(", %s '%v'", key, v)
		default:
			text += fmt.Sprintf(", %s %v", key, v)
		}
	}
	return text
}

func flag(text string, set bool) string {
	if !set {
		return ""
	}
	return ", " + text
}

// Changes compares two lists of lines. It returns the removed lines, which are only in before,
// marked with "-", and the added lines, which are only in after, marked with "+".
func Changes(before, after []string) (lines []string) {
	only := func(mark string, these, others []string) {
		kept := make(map[string]bool, len(others))
		for _, line := range others {
			kept[line] = true
		}
		for _, line := range these {
			if !kept[line] {
				lines = append(lines, mark+line)
			}
		}
	}
	only("- ", before, after)
	only("+ ", after, before)
	return lines
}
