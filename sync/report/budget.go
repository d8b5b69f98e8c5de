package report

import "petiole/internal/fleet"

// budgetChange returns how urgently a change of the link's budget must be reported. Its use is
// reported for each percent, because each report uses a little more of it.
func budgetChange(was, is *fleet.Budget) int {
	switch {
	case was == nil && is == nil:
		return unchanged
	case was == nil, is == nil, was.Budget != is.Budget, was.Own != is.Own:
		return urgent
	case was.StopsBulk() != is.StopsBulk(), was.StopsLive() != is.StopsLive():
		return urgent
	case was.Percent() != is.Percent():
		return minor
	}
	return unchanged
}

// acceptBudget returns the budget in a received report, or nil if its values are impossible.
func acceptBudget(b *fleet.Budget) *fleet.Budget {
	if b == nil || b.Validate() != nil || b.Used < 0 || len(b.Month) > len(fleet.MonthLayout) {
		return nil
	}
	return b
}
