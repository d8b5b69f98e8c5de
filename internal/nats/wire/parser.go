package wire

import (
	"bytes"
	"cmp"
)

// Op is the kind of an [Event].
type Op uint8

// Operations that a client may send.
const (
	OpConnect Op = iota + 1
	OpPub        // PUB and HPUB
	OpSub
	OpUnsub
	OpPing
	OpPong
	OpOK   // "+OK" from a client is ignored
	OpErr  // "-ERR" from a client ends the connection
	OpInfo // "INFO" from a client is ignored if Arg is a JSON object
)

// Event is one operation. All slices share the memory of the input.
type Event struct {
	Op      Op
	Arg     []byte // OpConnect, OpInfo: the JSON document; OpErr: the error
	Subject []byte // OpPub, OpSub; not checked
	Reply   []byte // OpPub: reply subject, empty if none; not checked
	Queue   []byte // OpSub: queue group, empty if none
	SID     []byte // OpSub, OpUnsub: subscription id
	Max     int    // OpUnsub: unsubscribe after this many messages; 0, or an invalid number, means at once
	HasHdr  bool   // OpPub: sent as HPUB
	Header  []byte // OpPub: header block
	Data    []byte // OpPub: payload
}

// verbRoom is the allowance for the verb, spaces and line end of a control line. Limits.ControlLine
// covers only the arguments.
const verbRoom = 10

// Limits bound what a client may send.
type Limits struct {
	ControlLine int // bytes of the arguments of one control line
	ConnectLine int // the same for CONNECT; 0: ControlLine
	Payload     int // bytes of header and data of one message
}

// Next parses the first operation in buf into ev, and returns its length n in bytes. If buf holds
// no complete operation, n is 0, and need is the length that buf must reach before another call can
// succeed. need is greater than len(buf), and never exceeds what the limits permit for one
// operation.
//
// Input that cannot become a valid operation is an error of type *[Error]. With [ErrMaxPayload], ev
// holds the part of the header that has arrived, and the message's size in Max.
//
// Next keeps no state, so the result does not depend on how the input was split into reads. It does
// not allocate.
func Next(buf []byte, lim Limits, ev *Event) (n, need int, err error) {
	if len(buf) == 0 {
		return 0, 1, nil
	}
	var verb string
	var op Op
	switch buf[0] {
	case 'P', 'p':
		if len(buf) == 1 {
			return 0, 2, nil
		}
		switch buf[1] {
		case 'U', 'u':
			verb, op = "PUB ", OpPub
		case 'I', 'i':
			verb, op = "PING", OpPing
		case 'O', 'o':
			verb, op = "PONG", OpPong
		default:
			return 0, 0, ErrUnknownOp
		}
	case 'H', 'h':
		verb, op = "HPUB ", OpPub
	case 'S', 's':
		verb, op = "SUB ", OpSub
	case 'U', 'u':
		verb, op = "UNSUB ", OpUnsub
	case 'C', 'c':
		verb, op = "CONNECT", OpConnect
		lim.ControlLine = cmp.Or(lim.ConnectLine, lim.ControlLine)
	case 'I', 'i':
		verb, op = "INFO", OpInfo
	case '+':
		verb, op = "+OK", OpOK
	case '-':
		verb, op = "-ERR ", OpErr
	default:
		return 0, 0, ErrUnknownOp
	}
	for i := range min(len(verb), len(buf)) {
		have, want := buf[i], verb[i]
		if have == want || have|0x20 == want|0x20 && want >= 'A' || want == ' ' && have == '\t' {
			continue
		}
		return 0, 0, ErrUnknownOp
	}
	if len(buf) < len(verb) {
		return 0, len(buf) + 1, nil
	}
	limit := lim.ControlLine + verbRoom
	line := buf[len(verb):min(len(buf), limit)]
	eol := bytes.IndexByte(line, '\n')
	if eol < 0 {
		if len(buf) >= limit {
			return 0, 0, ErrMaxControlLine
		}
		return 0, len(buf) + 1, nil
	}
	n = len(verb) + eol + 1
	line = line[:eol]
	if eol > 0 && line[eol-1] == '\r' {
		line = line[:eol-1]
	}
	if len(line) > lim.ControlLine && len(bytes.TrimLeft(line, " \t")) > lim.ControlLine {
		return 0, 0, ErrMaxControlLine
	}
	*ev = Event{Op: op}
	switch op {
	case OpConnect, OpInfo, OpErr:
		ev.Arg = bytes.Trim(line, " \t")
		return n, 0, nil
	case OpPub:
		return pub(buf, line, n, len(verb) == len("HPUB "), lim, ev)
	case OpSub:
		err = sub(line, ev)
	case OpUnsub:
		err = unsub(line, ev)
	}
	if err != nil {
		return 0, 0, err
	}
	return n, 0, nil
}

// maxArgs is the largest number of arguments of any verb.
const maxArgs = 4

// split splits line into args at blanks, and returns their number. It returns -1 if there are more
// than maxArgs arguments or a stray control character.
func split(line []byte, args *[maxArgs][]byte) (k int) {
	for i := 0; i < len(line); i++ {
		start := i
		for i < len(line) && (line[i] > ' ' || separators>>line[i]&1 == 0) {
			i++
		}
		if i < len(line) && (line[i] == '\r' || line[i] == 0) {
			return -1
		}
		if i > start {
			if k == maxArgs {
				return -1
			}
			args[k] = line[start:i]
			k++
		}
	}
	return k
}

// separators has a bit for each byte that cannot be part of an argument.
const separators uint64 = 1<<' ' | 1<<'\t' | 1<<'\r' | 1<<0

// The constant beyond is the value at which parsed numbers are capped. It is larger than any limit,
// and can be multiplied by ten without overflow: 1<<40, or 1<<27 where an int has 32 bits.
const beyond = 1 << (27 + 13*(^uint(0)>>63))

// number parses decimal digits. The result is capped at the constant named beyond.
func number(b []byte) (v int, ok bool) {
	if len(b) == 0 {
		return 0, false
	}
	for _, d := range b {
		if d < '0' || d > '9' {
			return 0, false
		}
		v = min(v*10+int(d-'0'), beyond)
	}
	return v, true
}

// pub parses the arguments and the payload of PUB or HPUB. The control line is the first n bytes of
// buf.
func pub(buf, line []byte, n int, headers bool, lim Limits, ev *Event) (int, int, error) {
	var args [maxArgs][]byte
	k := split(line, &args)
	sizes := 1
	if headers {
		sizes = 2
	}
	if k < sizes+1 || k > sizes+2 {
		return 0, 0, ErrParser
	}
	ev.Subject = args[0]
	if k == sizes+2 {
		ev.Reply = args[1]
	}
	size, ok := number(args[k-1])
	if !ok {
		return 0, 0, ErrParser
	}
	hdr := 0
	if headers {
		if hdr, ok = number(args[k-2]); !ok {
			return 0, 0, ErrParser
		}
	}
	if size > lim.Payload {
		ev.HasHdr, ev.Header, ev.Max = headers, buf[n:min(n+hdr, len(buf))], size
		return 0, 0, ErrMaxPayload
	}
	if hdr > size {
		return 0, 0, ErrParser
	}
	end := n + size
	if len(buf) < end+2 {
		return 0, end + 2, nil
	}
	if buf[end] != '\r' || buf[end+1] != '\n' {
		return 0, 0, ErrUnknownOp
	}
	ev.HasHdr = headers
	ev.Header = buf[n : n+hdr]
	ev.Data = buf[n+hdr : end]
	return end + 2, 0, nil
}

func sub(line []byte, ev *Event) error {
	var args [maxArgs][]byte
	switch split(line, &args) {
	case 2:
		ev.Subject, ev.SID = args[0], args[1]
	case 3:
		ev.Subject, ev.Queue, ev.SID = args[0], args[1], args[2]
	default:
		return ErrParser
	}
	return nil
}

func unsub(line []byte, ev *Event) error {
	var args [maxArgs][]byte
	k := split(line, &args)
	if k != 1 && k != 2 {
		return ErrParser
	}
	ev.SID = args[0]
	if k == 2 {
		ev.Max, _ = number(args[1])
	}
	return nil
}
