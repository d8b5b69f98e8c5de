package sink

import "testing"

func TestTextIsFound(t *testing.T) {
	for _, c := range []struct {
		text, payload string
		want          bool
	}{
		{"C-1042", `{"customer":"C-1042"}`, true},
		{" c-1042 ", `C-1042`, true},
		{"C-1042", `{"customer":"C-10420"}`, false},
		{"C-1042", `{"customer":"AC-1042"}`, false},
		{"C-1042", `card_C-1042`, true},
		{"C-1042", `{"note":"for\nC-1042"}`, true},
		{"C-1042", `{"customer":"\u0043-1042"}`, true},
		{"C-1042", "\xff\x00C-1042\x01", true},
		{"C.1042", `C-1042`, false},
		{`"C-1042"`, `{"body":"{\"customer\":\"C-1042\"}"}`, true},
		{`"customer": 17850`, `{"customer"  :17850}`, true},
		{`"customer":17850`, `{"customer": 178501, "id": 17850}`, false},
		{`"Lee","Ann"`, `["Lee", "Ann"]`, true},
		{"CAFÉ MÜHLE", `{"name":"Caf\u00e9 M\u00fchle"}`, true},
		{"Café Mühle", `{"name":"Café Mühlenhof"}`, false},
		{"a/b 😀", `"a\/b \ud83d\ude00"`, true},
		{"@example.com", `ann@example.com`, true},
		{"王小明", `客户王小明的订单`, true},
		{`shop\ann`, `"shop\\ann"`, true},
		{`shop\nina`, `shop\nina`, true},
		{`M\u00fchle`, `{"name": "Mühle"}`, true},
		{`a\/b`, `{"name": "a/b"}`, true},
		{`\n\t`, `{"name": "Ann"}`, false},
	} {
		if got := NewText(c.text).In(nil, []byte(c.payload)); got != c.want {
			t.Errorf("%s in %s: got %v", c.text, c.payload, got)
		}
	}
}

func TestTextDependsOnLayout(t *testing.T) {
	for text, want := range map[string]bool{
		`"first":"Ann","last":"Lee"`: true,
		`Ann" , "last`:               true,
		`"id": 7, "shop": 2`:         true,
		`"customer":{"id":7`:         true,
		`"ids": [ 7`:                 true,
		`"customer": 1.785E4`:        true,
		`17850}`:                     true,
		`17850,`:                     true,
		`"customer": 17850`:          false,
		`"total": 1.50`:              false,
		`"name": "Lee, Ann"`:         false,
		`"card": "12e4"`:             false,
		`Lee, Ann`:                   false,
		`12e4`:                       false,
	} {
		if got := DependsOnLayout(text); got != want {
			t.Errorf("%s: got %v", text, got)
		}
	}
}
