package plan

import "strings"

// An export with a rule has two halves. The first ends inside the edge:
//
//	RAW_TEMPS ──"TEMPS/raw"──► rule ──► REDUCED_TEMPS ──► TEMPS at the hub
const (
	RawPrefix     = "RAW_"
	ReducedPrefix = "REDUCED_"
	rawSuffix     = "/raw" // no stream's name has a slash
)

// RawStream names the stream in which the edge captures the readings for the hub's stream to.
func RawStream(to string) string { return RawPrefix + to }

// ReducedStream names the edge's stream of the results for the hub's stream to.
func ReducedStream(to string) string { return ReducedPrefix + to }

// RawRow names the destination of the readings in holds and ledgers, such as "TEMPS/raw".
func RawRow(to string) string { return to + rawSuffix }

// CutRawRow undoes [RawRow]. It returns any other name unchanged, and false.
func CutRawRow(row string) (to string, ok bool) { return strings.CutSuffix(row, rawSuffix) }

// IsRawRow reports whether row is a result of [RawRow].
func IsRawRow(row string) bool { return strings.HasSuffix(row, rawSuffix) }
