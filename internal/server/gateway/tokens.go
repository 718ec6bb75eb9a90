package gateway

import (
	"bytes"
	"encoding/json"
	"io"
)

// tokens is the part of json.Decoder that a reader uses.
type tokens interface {
	Token() (json.Token, error)
	More() bool
	InputOffset() int64
}

// tokensOf returns the tokens of a text in valid UTF-8. json.Decoder is slow, so it reads only invalid JSON, to locate the mistake.
func tokensOf(data []byte) tokens {
	if json.Valid(data) {
		return &validTokens{data: data}
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	return decoder
}

// validTokens splits JSON that is known to be valid.
type validTokens struct {
	data []byte
	at   int
}

// InputOffset implements tokens.
func (t *validTokens) InputOffset() int64 { return int64(t.at) }

// More implements tokens.
func (t *validTokens) More() bool {
	next := t.peek()
	return next != 0 && next != ']' && next != '}'
}

// peek skips separators, and returns the first byte of the next token, or 0 at the end.
func (t *validTokens) peek() byte {
	for ; t.at < len(t.data); t.at++ {
		if c := t.data[t.at]; c > ' ' && c != ',' && c != ':' {
			return c
		}
	}
	return 0
}

// Token implements tokens.
func (t *validTokens) Token() (json.Token, error) {
	first := t.peek()
	switch first {
	case 0:
		return nil, io.EOF
	case '{', '}', '[', ']':
		t.at++
		return json.Delim(first), nil
	case '"':
		return t.string()
	}
	word := t.data[t.at:]
	if end := bytes.IndexAny(word, ",]} \t\r\n"); end >= 0 {
		word = word[:end]
	}
	t.at += len(word)
	switch first {
	case 'n':
		return nil, nil
	case 't', 'f':
		return first == 't', nil
	}
	return json.Number(word), nil
}

func (t *validTokens) string() (json.Token, error) {
	begin, hasEscape := t.at, false
	for t.at++; t.data[t.at] != '"'; t.at++ {
		if t.data[t.at] == '\\' {
			hasEscape = true
			t.at++
		}
	}
	t.at++
	if !hasEscape {
		return string(t.data[begin+1 : t.at-1]), nil
	}
	var text string
	err := json.Unmarshal(t.data[begin:t.at], &text)
	return text, err
}
