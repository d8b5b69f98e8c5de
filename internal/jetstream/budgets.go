//go:build !small_budgets

package jetstream

// Defaults of Options.
const (
	DefaultWALBudget   = 128 << 20
	DefaultTableBudget = 8 << 20

	// Smaller segments free log space sooner, and leave less to replay at a start.
	defaultSegmentSize = 32 << 20
)
