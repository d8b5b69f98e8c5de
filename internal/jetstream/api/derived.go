package api

// MetaDerived is the metadata key that marks a derived stream, in which an edge stores the results of
// an export's rule. Its value names the hub's stream. Clients cannot set it.
const MetaDerived = "petiole.reduced"

// IsDerived reports whether the stream is a derived stream; see [MetaDerived].
func (c *StreamConfig) IsDerived() bool { return c.Metadata[MetaDerived] != "" }

// ErrDerived is the error for a client that tries to update or delete a derived stream.
var ErrDerived = ErrStreamInvalidConfig.With("err", "the stream has the results and the open windows of an export's rule: change the export instead")
