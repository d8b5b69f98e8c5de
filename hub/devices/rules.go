package devices

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"petiole/hub/internal/introduced"
)

// An older hub ignores the rule of an export. It would send the plan without it, and the edge would
// then send its readings. So no such hub may read an entry with a rule.

// hasRule reports whether the entry is a device, or an invitation that can still be used, whose plan
// has a rule. A revoked device counts, because a new invitation restores its plan.
func (e Entry) hasRule() bool {
	if !strings.HasPrefix(e.Key, deviceKey) && !strings.HasPrefix(e.Key, invitationKey) {
		return false
	}
	var i Invitation // a device has its rights under the same keys
	return json.Unmarshal(e.Value, &i) == nil && i.HasRule() && i.Used.IsZero() && i.Withdrawn.IsZero()
}

// checkRules returns an error if one of the changes has a rule, and the cluster admits older nodes.
func (r *replica) checkRules(changes []Entry) error {
	if r.Require == nil {
		return nil
	}
	if err := r.Require(introduced.Rules); err != nil && slices.ContainsFunc(changes, Entry.hasRule) {
		return fmt.Errorf("an export with a rule: %w", err)
	}
	return nil
}
