package command

// Rules switches a replicated stream to a newer version of the replay rules, which define the
// effect of each record. All replicas apply the following entries by that version.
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
