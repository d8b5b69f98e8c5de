package uplink

import (
	"petiole/internal/fleet/plan"
	"petiole/sync/link"
)

// Kept returns an upper bound of the delivered messages that another hub would get, unless the join has
// [config.Choices.NoResend]. Buckets are sent whole anyway, and a rule's readings stay at the edge.
func Kept(st *link.EdgeStatus) (n uint64) {
	for i := range st.Exports {
		if x := &st.Exports[i]; x.First > 0 && x.Through >= x.First && !plan.HasKeys(x.Stream) && !plan.IsRawRow(x.To) {
			n += min(x.Through+1-x.First, x.Ledger.Stored)
		}
	}
	return n
}
