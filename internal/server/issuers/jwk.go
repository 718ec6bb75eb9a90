package issuers

import (
	"crypto/ecdsa"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/go-jose/go-jose/v4"
)

const minRSABits, maxRSABits = 2048, 8192

// jwk is a JSON Web Key as its issuer published it. The nonstandard forms of SPIFFE, WSO2 and
// Oracle are accepted, but were never tested with those issuers.
type jwk map[string]any

// publicFields are the fields that make up a public key, by key type.
var publicFields = map[string][]string{"RSA": {"n", "e"}, "EC": {"crv", "x", "y"}, "OKP": {"crv", "x"}}

// toBase64URL corrects the issuers that encode a key's numbers in standard or padded base64.
var toBase64URL = strings.NewReplacer("+", "-", "/", "_", "=", "")

// text returns a field, or "" if it is absent or not a string.
func (k jwk) text(field string) string {
	text, _ := k[field].(string)
	return text
}

// signingKey returns the key, or the reason why it cannot verify JWTs.
func (k jwk) signingKey() (key jose.JSONWebKey, err error) {
	use := k["use"]
	signsJWTs := use == nil || use == "" || use == "sig" || use == "jwt-svid"
	switch {
	case !signsJWTs:
		return key, fmt.Errorf("its use is %.40q, not sig or jwt-svid", fmt.Sprint(use))
	case publicFields[k.text("kty")] == nil:
		return key, fmt.Errorf("its kty is %.40q, not RSA, EC or OKP", k.text("kty"))
	case k["d"] != nil:
		return key, errors.New("it is a private key; replace it, and publish only the public half")
	}
	text, err := json.Marshal(k.essentials())
	if err != nil {
		return key, err
	}
	if err := key.UnmarshalJSON(text); err != nil {
		return key, fmt.Errorf("it is malformed or unsupported: %.200q", strings.TrimPrefix(err.Error(), "go-jose/go-jose: "))
	}
	if public, ok := key.Key.(*rsa.PublicKey); ok {
		if bits := public.N.BitLen(); bits < minRSABits || bits > maxRSABits {
			return key, fmt.Errorf("it has %d bits, and RSA needs %d to %d", bits, minRSABits, maxRSABits)
		}
	}
	return key, nil
}

// algorithmsOf returns the algorithms that a key's type and curve allow, whatever its alg field says.
func algorithmsOf(key jose.JSONWebKey) []jose.SignatureAlgorithm {
	switch public := key.Key.(type) {
	case *rsa.PublicKey:
		return []jose.SignatureAlgorithm{jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512}
	case *ecdsa.PublicKey:
		byBits := map[int]jose.SignatureAlgorithm{256: jose.ES256, 384: jose.ES384, 521: jose.ES512}
		return []jose.SignatureAlgorithm{byBits[public.Params().BitSize]}
	}
	return []jose.SignatureAlgorithm{jose.EdDSA}
}

// essentials returns only the fields that verification uses. go-jose would reject a key for a flaw
// in the others, and issuers do publish nonstandard certificates (x5c) and thumbprints (x5t).
func (k jwk) essentials() jwk {
	kept := jwk{"kty": k["kty"], "kid": k["kid"], "alg": k["alg"]}
	for _, field := range publicFields[k.text("kty")] {
		if text := k.text(field); text != "" {
			kept[field] = toBase64URL.Replace(text)
		}
	}
	return kept
}
