package reduce

// publication is a message of OPC UA that names its publisher.
type publication struct{ publisher, firstTag []byte }

// publishers notices two devices that send the same tag of OPC UA on one subject. A tag's name lacks its
// publisher, so a rule would mix their values. Each key has the digests of its last two publishers.
type publishers map[string][2][16]byte

// maxWatched bounds the keys. One is enough to show the mistake.
const maxWatched = 1000

// takeTurns reports whether a publisher returns after another. One that follows another may have replaced it.
func (p publishers) takeTurns(key, publisher []byte) bool {
	now := digestOf(unquote(publisher)).digest
	last, watched := p[string(key)]
	if now != last[0] && (watched || len(p) < maxWatched) {
		p[string(key)] = [2][16]byte{now, last[0]}
	}
	return now == last[1]
}
