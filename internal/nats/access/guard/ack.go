package guard

import (
	"strings"

	"petiole/internal/base/subject"
)

// An acknowledgement's subject has a short form, and a long one that names a server. The long one may
// have further tokens.
//
//	$JS.ACK.STREAM.CONSUMER.DELIVERIES.SEQ.CONSUMERSEQ.TIME.PENDING
//	$JS.ACK.DOMAIN.HASH.STREAM.CONSUMER.DELIVERIES.SEQ.CONSUMERSEQ.TIME.PENDING
//
// Configurations usually name the short form, but clients get the long one from beyond a leaf node.

// ackTokens is the number of tokens from STREAM to PENDING.
const ackTokens = 7

// appendShortAck appends the short form of subj, if that is an acknowledgement in the long form.
func appendShortAck(dst, subj []byte) (_ []byte, isLong bool) {
	if !HasPrefix(subj, AckPrefix) || subject.NumTokens(subj) < 4+ackTokens {
		return dst, false
	}
	_, rest := cut(subj[len(AckPrefix):])
	_, rest = cut(rest)
	dst = append(dst, AckPrefix...)
	for range ackTokens {
		var token []byte
		token, rest = cut(rest)
		dst = append(append(dst, token...), '.')
	}
	return dst[:len(dst)-1], true
}

// LongAcks returns the filter for the long form of the acknowledgements whose short form matches filter.
// It reports false if filter is not one of acknowledgements. The result matches no short form.
func LongAcks(filter string) (long string, ok bool) {
	rest, ok := strings.CutPrefix(filter, AckPrefix)
	if !ok {
		return "", false
	}
	tokens := strings.Split(rest, ".")
	for tokens[len(tokens)-1] == ">" && len(tokens) < ackTokens {
		tokens = append(tokens[:len(tokens)-1], "*", ">")
	}
	if len(tokens) != ackTokens {
		return "", false
	}
	if tokens[ackTokens-1] == "*" {
		tokens[ackTokens-1] = ">"
	}
	return AckPrefix + "*.*." + strings.Join(tokens, "."), true
}

// PermitsLinkAck reports whether subj acknowledges a delivery that has crossed a link, and p allows its short
// form. The link has put a domain and its tag into the subject, which no permission could foresee.
func (p Permission) PermitsLinkAck(subj []byte) bool {
	var room [256]byte
	short, isLong := appendShortAck(room[:0], subj)
	return isLong && len(subject.Token(subj, 3)) == LinkTagLen && p.Permits(short, "") && !Matches(p.Deny, subj, "")
}
