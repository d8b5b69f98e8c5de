package command

// Rules starts newer rules of replay in a replicated stream. All replicas apply the entries after
// it by those rules.
type Rules struct {
	Number uint8
}

// AppendTo appends the record to dst.
func (c *Rules) AppendTo(dst []byte) []byte { return append(dst, byte(KindRules), c.Number) }

// Decode reads a record.
func (c *Rules) Decode(b []byte) error {
	if len(b) != 2 || KindOf(b) != KindRules {
		return malformed(KindRules)
	}
	c.Number = b[1]
	return nil
}
