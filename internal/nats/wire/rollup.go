package wire

// HeaderRolledUp says how a rollup on a subject with wildcards applies. A stream that takes the subject
// as a pattern stores the header with the message's sequence, so that its mirrors do the same. On the
// way to a stream, the value RolledUpLiteral forbids that.
const (
	HeaderRolledUp  = "Petiole-Rolled-Up"
	RolledUpLiteral = "literal"
)
