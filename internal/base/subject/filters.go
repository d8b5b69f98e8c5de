package subject

// Filters is an [Index] without queue groups. Use it for the fields of types that other packages can reach.
// The compiler builds all of a concrete Index again in each of those packages, once for each V.
type Filters[V comparable] interface {
	Insert(subject, queue string, v V) error
	Remove(subject, queue string, v V) bool
	Exchange(out, in []Place[V])
	Len() int
	Plain(subject string, buf []V) []V
	PlainBytes(subject []byte) []V
	Overlaps(pattern string) bool
	Overlapping(pattern string, fn func([]V))
}

// Plain returns the subscriptions without a queue group that match the literal subject. It overwrites buf, which may be nil.
func (x *Index[V]) Plain(subject string, buf []V) []V {
	r := Result[V]{Plain: buf}
	x.Match(subject, &r)
	return r.Plain
}

// PlainBytes is [Index.Plain] for bytes; subject is not kept.
func (x *Index[V]) PlainBytes(subject []byte) []V {
	var r Result[V]
	x.MatchBytes(subject, &r)
	return r.Plain
}
