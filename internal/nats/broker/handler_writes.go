package broker

// Writes says which writes of a client may not have been applied yet.
type Writes uint8

// The kinds of writes.
const (
	Answered   Writes = 1 << iota // the client gets a response, for which it may have waited
	Unanswered                    // the client cannot know when the write has been applied
)

// NoteWrite records that a handler applies the message later. It does nothing unless a client of
// this server has published it.
func (m *Msg) NoteWrite() {
	if p := m.clientPublisher(); p != nil && len(m.Reply) > 0 {
		p.writes |= Answered
	} else if p != nil {
		p.writes |= Unanswered
	}
}

// TakeWrites reports whether [Msg.NoteWrite] has recorded one of these kinds for the message's
// client. If so, it clears the record.
func (m *Msg) TakeWrites(kinds Writes) bool {
	p := m.clientPublisher()
	if p == nil || p.writes&kinds == 0 {
		return false
	}
	p.writes = 0
	return true
}

func (m *Msg) clientPublisher() *Publisher {
	if m.Origin != FromClient || m.pub == nil || m.pub.root == nil || m.pub.root.client == nil {
		return nil
	}
	return m.pub.root
}
