package guard

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"strings"

	"petiole/internal/base/subject"
)

// An acknowledgement's subject has a short form, and a long one that names a server. The long one may
// have further tokens.
//
//	$JS.ACK.STREAM.CONSUMER.DELIVERIES.SEQ.CONSUMERSEQ.TIME.PENDING
//	$JS.ACK.DOMAIN.HASH.STREAM.CONSUMER.DELIVERIES.SEQ.CONSUMERSEQ.TIME.PENDING
//
// Configurations usually name the short form, but clients get the long one from beyond a leaf node, and
// from all consumers of a server with the feature flag js_ack_fc_v2.

const (
	ackTokens = 7 // the number of tokens from STREAM to PENDING
	// accountHashLen is the length of an account's HASH. The HASH that stands for a link or a leaf node is longer.
	accountHashLen = 8
	noDomain       = "_"
)

// AckScope returns "DOMAIN.HASH." for the consumers of an account. The HASH equals nats-server's, because
// permissions and exports may name it.
func AckScope(domain, account string) string {
	const base62 = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	sum := sha256.Sum256([]byte(account))
	hash := sum[:accountHashLen]
	for i, b := range hash {
		hash[i] = base62[b%62]
	}
	return cmp.Or(domain, noDomain) + "." + string(hash) + "."
}

// AppendUnscopedAck appends the short form of a reply subject that has an [AckScope] of the domain. It keeps a
// gateway's prefix. It reports false for any other subject.
func AppendUnscopedAck(dst, reply []byte, domain string) (_ []byte, wasScoped bool) {
	ack := Inner(reply)
	if !HasPrefix(ack, AckPrefix) {
		return dst, false
	}
	outer := reply[:len(reply)-len(ack)]
	ownDomain := string(subject.Token(ack, 2)) == cmp.Or(domain, noDomain)
	if !ownDomain || len(subject.Token(ack, 3)) != accountHashLen || bytes.Contains(outer, []byte(LinkPrefix)) {
		return dst, false
	}
	return appendShortAck(append(dst, outer...), ack)
}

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
