//go:build small_budgets

package jetstream

// Defaults of Options for fault tests. They are so small that checkpoints, new log segments and
// segment reuse happen constantly.
const (
	DefaultWALBudget   = 3 << 20
	DefaultTableBudget = 192 << 10

	defaultSegmentSize = 512 << 10
)
