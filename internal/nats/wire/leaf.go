package wire

import "bytes"

// LeafEvent is one operation of the leaf-node protocol. OpPub stands for LMSG and HMSG, OpSub for
// LS+, and OpUnsub for LS-. The fields SID and Max are unused.
type LeafEvent struct {
	Event
	Weight int      // OpSub: the members of the queue group; 1 without a group
	Groups [][]byte // OpPub: the queue groups that get the message

	args [][]byte // reused from one operation to the next
}

// NextLeaf is [Next] for the leaf-node protocol. Limits.ControlLine covers the whole line.
func NextLeaf(buf []byte, lim Limits, ev *LeafEvent) (n, need int, err error) {
	eol := bytes.IndexByte(buf[:min(len(buf), lim.ControlLine)], '\n')
	switch {
	case eol >= 0:
	case len(buf) >= lim.ControlLine:
		return 0, 0, ErrMaxControlLine
	default:
		return 0, len(buf) + 1, nil
	}
	n = eol + 1
	verb, rest := bytes.TrimSuffix(buf[:eol], []byte("\r")), []byte(nil)
	if i := bytes.IndexAny(verb, " \t{"); i >= 0 {
		verb, rest = verb[:i], verb[i:]
	}
	*ev = LeafEvent{Op: leafOp(verb), args: ev.args[:0]}
	switch ev.Op {
	case 0:
		return 0, 0, ErrUnknownOp
	case OpPub, OpSub, OpUnsub:
	default:
		ev.Arg = bytes.Trim(rest, " \t")
		return n, 0, nil
	}
	if !ev.split(rest) {
		return 0, 0, ErrParser
	}
	ev.Subject, ev.Weight = ev.args[0], 1
	switch k := len(ev.args); {
	case ev.Op == OpPub:
		ev.HasHdr = verb[0]|0x20 == 'h'
		return ev.message(buf, n, lim)
	case k == 1:
	case k == 2 && ev.Op == OpUnsub:
		ev.Queue = ev.args[1]
	case k == 3 && ev.Op == OpSub:
		weight, _ := number(ev.args[2]) // nats-server takes an invalid weight as 1
		ev.Queue, ev.Weight = ev.args[1], max(weight, 1)
	default:
		return 0, 0, ErrParser
	}
	return n, 0, nil
}

// leafOp returns the operation of a verb in any case, or 0.
func leafOp(verb []byte) Op {
	var upper [len("CONNECT")]byte
	if len(verb) > len(upper) {
		return 0
	}
	for i, c := range verb {
		upper[i] = c
		if c >= 'a' && c <= 'z' {
			upper[i] -= 'a' - 'A'
		}
	}
	switch string(upper[:len(verb)]) {
	case "LMSG", "HMSG":
		return OpPub
	case "LS+":
		return OpSub
	case "LS-":
		return OpUnsub
	case "PING":
		return OpPing
	case "PONG":
		return OpPong
	case "INFO":
		return OpInfo
	case "CONNECT":
		return OpConnect
	case "+OK":
		return OpOK
	case "-ERR":
		return OpErr
	}
	return 0
}

// split splits line into ev.args at blanks. It reports false if there is no argument, or a stray
// control character.
func (ev *LeafEvent) split(line []byte) bool {
	for i := 0; i < len(line); i++ {
		start := i
		for i < len(line) && (line[i] > ' ' || separators>>line[i]&1 == 0) {
			i++
		}
		if i < len(line) && (line[i] == '\r' || line[i] == 0) {
			return false
		}
		if i > start {
			ev.args = append(ev.args, line[start:i])
		}
	}
	return len(ev.args) > 0
}

// message parses the arguments and the payload of LMSG or HMSG, whose control line is the first n
// bytes of buf. Between the subject and the sizes stands "reply", "+ reply groups" or "| groups".
func (ev *LeafEvent) message(buf []byte, n int, lim Limits) (int, int, error) {
	args, sizes := ev.args[1:], 1
	if ev.HasHdr {
		sizes = 2
	}
	if len(args) < sizes {
		return 0, 0, ErrParser
	}
	size, ok := number(args[len(args)-1])
	hdr := 0
	if ok && ev.HasHdr {
		hdr, ok = number(args[len(args)-2])
	}
	switch args = args[:len(args)-sizes]; {
	case !ok || hdr > size:
		return 0, 0, ErrParser
	case size > lim.Payload:
		return 0, 0, ErrMaxPayload
	case len(args) == 0:
	case len(args) == 1:
		ev.Reply = args[0]
	case string(args[0]) == "+":
		ev.Reply, ev.Groups = args[1], args[2:]
	case string(args[0]) == "|":
		ev.Groups = args[1:]
	default:
		return 0, 0, ErrParser
	}
	end := n + size
	if len(buf) < end+2 {
		return 0, end + 2, nil
	}
	if buf[end] != '\r' || buf[end+1] != '\n' {
		return 0, 0, ErrUnknownOp
	}
	ev.Header, ev.Data = buf[n:n+hdr], buf[n+hdr:end]
	return end + 2, 0, nil
}
