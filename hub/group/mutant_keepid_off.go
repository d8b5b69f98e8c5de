//go:build !mutant_keepid

package group

// keepID enables a deliberate bug for tests: a replica keeps its id after it has lost records.
const keepID = false
