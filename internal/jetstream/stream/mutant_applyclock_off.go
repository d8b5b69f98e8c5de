//go:build !mutant_applyclock

package stream

// agedBy returns the age clock time to use when applying a record, which is the time in the record.
// The mutant build plants a fault by returning the local clock's time instead.
func agedBy(record int64) int64 { return record }
