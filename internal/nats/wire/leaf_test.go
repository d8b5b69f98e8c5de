package wire

import (
	"fmt"
	"strings"
	"testing"
)

// leafEvents parses input, which arrives in pieces of the given size.
func leafEvents(tb testing.TB, input []byte, piece int) (list []string) {
	var ev LeafEvent
	for have, need := 0, 1; ; {
		if have < need {
			if have == len(input) {
				return list
			}
			have = min(have+piece, len(input))
			continue
		}
		n, more, err := NextLeaf(input[:have], limits, &ev)
		switch {
		case err != nil:
			return append(list, err.Error())
		case n > 0:
			list = append(list, fmt.Sprintf("%d %s|%s|%s|%s|%d|%s|%s|%s", ev.Op, ev.Arg, ev.Subject, ev.Reply, ev.Queue, ev.Weight, ev.Groups, ev.Header, ev.Data))
			input, have, need = input[n:], have-n, 1
		case more <= have || more > limits.ControlLine+limits.Payload+2:
			tb.Fatalf("asks for %d bytes with %d at hand", more, have)
		default:
			need = more
		}
	}
}

var leafCases = [][2]string{
	{"LS+ a.>\r\nls+ a q 3\r\nLS+ a q x\r\n", "3 |a.>|||1|[]||, 3 |a||q|3|[]||, 3 |a||q|1|[]||"},
	{"LS- a\r\nLS- a q\n", "4 |a|||1|[]||, 4 |a||q|1|[]||"},
	{"LMSG a 2\r\nhi\r\nLMSG a r 0\r\n\r\n", "2 |a|||1|[]||hi, 2 |a|r||1|[]||"},
	{"LMSG a + r p q 1\r\nx\r\nHMSG a | q 1 2\r\nhx\r\n", "2 |a|r||1|[p q]||x, 2 |a|||1|[q]|h|x"},
	{"INFO {} \r\nCONNECT{}\r\nPING\r\n-ERR 'x'\r\n", "9 {}||||0|[]||, 1 {}||||0|[]||, 5 ||||0|[]||, 8 'x'||||0|[]||"},
	{"LS+ a q\r\n", "Parser Error"},
	{"LS+\r\n", "Parser Error"},
	{"LMSG a\r\n", "Parser Error"},
	{"LMSG a r q 0\r\n\r\n", "Parser Error"},
	{"LMSG a\rb 0\r\n\r\n", "Parser Error"},
	{"HMSG a 3 2\r\nhi\r\n", "Parser Error"},
	{"LMSG a 99999999999999999999\r\n", "Maximum Payload Violation"},
	{"LMSG a 1\r\nxy\r\n", "Unknown Protocol Operation"},
	{"PUB a 0\r\n\r\n", "Unknown Protocol Operation"},
	{"LS+ " + strings.Repeat("a", 100), "maximum control line exceeded"},
}

func TestLeafOperations(t *testing.T) {
	for _, c := range leafCases {
		for piece := range len(c[0]) {
			if got := strings.Join(leafEvents(t, []byte(c[0]), piece+1), ", "); got != c[1] {
				t.Fatalf("%q in pieces of %d: %s, want %s", c[0], piece+1, got, c[1])
			}
		}
	}
}
