package idempotency

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"slices"
	"strings"
)

// formDigest returns the digest of a request with a multipart body, and "" for any other. It ignores what changes when
// a client builds the same form again: the boundary, and the order of fields with different names.
func formDigest(r *http.Request, body []byte) string {
	mediaType, params, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if err != nil || !strings.HasPrefix(mediaType, "multipart/") {
		return ""
	}
	type field struct{ name, digest string }
	var fields []field
	for form := multipart.NewReader(bytes.NewReader(body), params["boundary"]); ; {
		part, err := form.NextRawPart()
		if err == io.EOF { // a form that is cut short wraps it
			break
		}
		if err != nil {
			return ""
		}
		content, err := io.ReadAll(part)
		if err != nil {
			return ""
		}
		fields = append(fields, field{part.FormName(), digest(fmt.Sprintf("%q", part.Header), string(content))})
	}
	slices.SortStableFunc(fields, func(a, b field) int { return cmp.Compare(a.name, b.name) })
	return digest(r.Method, r.URL.RequestURI(), mediaType, fmt.Sprintf("%q", fields))
}
