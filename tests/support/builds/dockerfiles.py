"""Generated Dockerfiles. In the grammar, `«name»` stands for one choice of that rule."""

import json
import re
from collections.abc import Mapping, Sequence
from random import Random

from .contexts import ARCHIVES, PATTERNS, Context

HOST = "registry.invalid"
"""Stands for the registry's address, which differs between runs."""
RULE = re.compile(r"«(\w+)»")
NAMED_OWNER = re.compile(r"--chown=\S*[a-z]\S*")
TABLE = r"""
var: A | B | C | G | UNSET
plain: one | a.b.c | /x/y/x | 1 | é | a=b | a#b
operator: :- | :+ | - | +
cut: # | ## | % | %%
glob: *. | .* | */ | /* | ? | a | o* | \*
use: $«var» | ${«var»} | ${«var»«operator»«word»} | ${«var»«cut»«glob»} | ${«var»/«glob»/«plain»}
use: ${«var»//«glob»/«plain»} | ${PATH:?no path} | $TARGETARCH
word: «plain» | «plain» | «use» | «use»-«use» | "two  words «use»" | '$A "b"' | "" | a\ b | \$A
word: "a\"b\n\$" | `$A | $ | "it's"
user: app | 1000 | 1000:50 | app:ops | 7:8 | 7 | root | 0:app | ${U:-app}
mode: 755 | 0600 | 444 | 2750 | 1755 | u+x | go-rwx | a=rX,u+w
folder: /app | /app/sub | /srv | /srv/old | /abs | /home/rel | /opt | /opt/new/deep | /home/app
folder: . | sub | ../up | /tmp/t | /abs/new | /dangling | /v${B:+b}
name: a.txt | b.txt | src | lib | new | link
path: «folder»/«name» | «folder»/«name» | «name» | /srv/«name» | /tmp/«name»
target: «folder»/ | «folder»/ | «folder»/ | «folder» | «path» | «folder»/.
many: . | ./ | * | *.txt | src/* | */*.py | src/. | docs/ | /src | ../docs | s?c | [a-m]* | none*
built: /srv | /srv/ | /abs | /abs/* | /home | /tmp | /opt | /etc/passwd | srv/b* | /app*
built: /home/rel/ | /tmp/*
flag: | | | | --chown=«user» | --chmod=«mode» | --link | --link --chown=7:8 | --exclude=«pattern»
flag: --chown=«user» --chmod=«mode» | --exclude=«pattern» --exclude=«pattern»
action: echo «plain» $A >«path» | echo more >>«path» | mkdir -p «folder» | rm -rf «path»
action: rm -rf /srv/old | rm -rf /srv/old && mkdir /srv/old | rm -rf «path»; mkdir -p «path»
action: rm -rf /srv/old; echo file >/srv/old | mv «path» «path» | mv /srv/old /srv/new
action: chmod «mode» «path» | chmod «mode» /srv/old | chown -hR «user» /srv | chown 7:8 «path»
action: ln -s «path» «path» | echo >>/srv/b.txt; ln /srv/b.txt «path»
action: echo x >/tmp/h; ln /tmp/h /tmp/«name»
action: mkfifo /tmp/fifo$B | cp -a /srv/old «path» | env | id | pwd | umask | cat /srv/b.txt
action: env | stat -c '%n %a %u %g' /srv/* . | mkdir -p /tmp/d/e; chmod 0 /tmp/d/e /tmp/d
logged: { «action»; echo $?; } 2>/dev/null | sort >>/tmp/log$(id -u)
listing: find . -type f -exec md5sum {} + ; find . -exec stat -c '%N %a %u %g' {} +
mounted: --mount=type=cache,target=«point» echo x >«point»/x; stat -c '%a %u' «point»
mounted: --mount=type=cache,id=c,dst=«point»,uid=7,mode=0750,sharing=locked stat -c '%a %u' «point»
mounted: --mount=type=tmpfs,target=«point» touch «point»/x; ls «point»
mounted: --mount=type=bind,target=«point» (cd «point» && { «listing»; }) | sort
mounted: --mount=source=src,target=«point»,rw (cd «point» && { touch x; «listing»; }) | sort
mounted: --mount=from=«stage»,source=/srv,target=«point» (cd «point» && { «listing»; }) | sort
mounted: --mount=type=bind,source=«file»,target=/tmp/bound cat /tmp/bound
mounted: --mount=type=secret,id=file cat /run/secrets/file; stat -c '%a %u' /run/secrets/file
mounted: --mount=type=secret,id=env,target=«point»/s,uid=1000,mode=0440 cat «point»/s
mounted: --mount=type=secret,id=env,env=S --mount=type=secret,id=absent echo $S
point: /mnt | /var/cache/x | /home/app | /opt/m
command: ["sh", "-c", "echo $A"] | echo "$A"  b | [] | [not, json] | ["é\u0041"] | ['a']
meta: ENV «var»=«word» | ENV «var»=«word» «var»=«word» | ENV «var» «word» «word» | ARG «var»
meta: ARG «var»=«word» | ARG B C=«word» | ARG TARGETARCH | LABEL «name»=«word» "k «var»"=«word»
meta: EXPOSE 80 53/UDP | EXPOSE ${P:-8000}-8002/tcp | VOLUME «folder» /v2 | VOLUME ["/v $B"]
meta: USER «user» | WORKDIR «folder» | WORKDIR «folder»/ | CMD «command» | ENTRYPOINT «command»
meta: SHELL ["/bin/busybox", "env", "S=1", "sh", "-c"] | STOPSIGNAL SIGINT | STOPSIGNAL ${N:-9}
meta: HEALTHCHECK NONE | HEALTHCHECK --interval=1m30s --retries=2 CMD «command» | MAINTAINER «word»
meta: HEALTHCHECK --timeout=1.5s --start-period=5ms --start-interval=2s CMD true
copy: COPY «flag» «source» «target» | COPY «flag» «many» «target» | COPY «flag» «many» «folder»/
copy: COPY «flag» [«quoted», «quoted», "«folder»/"] | COPY «flag» --from=«stage» «built» «target»
copy: ADD «flag» «archive» «target» | ADD «flag» «source» «archive» «folder»/ | ADD «many» «folder»/
copy: ADD «flag» http://«host»/v2/files/blobs/«download» «target» | COPY «archive» «target»
copy: COPY «flag» <<«end» «path»⏎«word»⏎⇥«word»⏎END | COPY <<a <<-"b" «folder»/⏎$A⏎a⏎⇥$A⏎⇥b
end: END | -END | "END" | 'END'
download: data.txt | p.tgz
run: RUN «logged» | RUN «logged»; «logged» | RUN ["/bin/sh", "-c", "echo $A >/tmp/exec$(id -u)"]
run: RUN «mounted» >>/tmp/log$(id -u); true | RUN «mounted» >>/tmp/log$(id -u); true
run: RUN <<«end»⏎«logged»⏎⇥«logged»⏎END | RUN <<END⏎#!/bin/sh -e⏎«logged»⏎END
run: RUN cat <<«end» >>/tmp/log$(id -u)⏎⇥$A \$B⏎# kept⏎END
step: «meta» | «meta» | «meta» | «meta» | «copy» | «copy» | «copy» | «run» | «run» | «run»
step: ENV «var»=«word» | ONBUILD «trigger»
trigger: ENV «var»=«word» | RUN «logged» | COPY «many» «folder»/ | WORKDIR «folder»
"""
GRAMMAR: dict[str, list[str]] = {}
for _name, _, _choices in (line.partition(":") for line in TABLE.strip().splitlines()):
    GRAMMAR.setdefault(_name, []).extend(map(str.strip, re.split(r" \|(?! sort)", _choices)))


def expand(rng: Random, text: str, rules: Mapping[str, Sequence[str]] = GRAMMAR) -> str:
    text = RULE.sub(lambda found: expand(rng, rng.choice(rules[found[1]]), rules), text)
    return text.replace("⏎", "\n").replace("⇥", "\t")


def step(rng: Random, context: Context, stages: Sequence[str], rule: str = "«step»") -> str:
    """Return an instruction that may use the context and the earlier stages."""
    names = sorted(context.keys() - ARCHIVES.keys())
    simple = [name for name in names if re.fullmatch(r"[\w./]+", name)]
    rules = GRAMMAR | {
        "source": simple,
        "file": [name for name in simple if context[name].content],
        "quoted": [json.dumps(name.replace("$", r"\$").replace("[", "[[]")) for name in names],
        "stage": [*stages, f"{HOST}/base:1"],
        "point": [rng.choice(GRAMMAR["point"])],
        "archive": [*ARCHIVES],
        "pattern": [*PATTERNS],
        "host": [HOST],
    }
    return expand(rng, rule, rules)


def generate(rng: Random, context: Context) -> list[str]:
    """Return instructions, each with the comments and directives before it."""
    escape = rng.choice("\\\\\\\\`")
    lines = [f"ARG TAG=1 G={expand(rng, '«plain»')}"]
    stages: list[str] = []
    for number in range(rng.choice((1, 1, 2, 3))):
        parent = rng.choice((*stages[::2] * 2, *[f"{HOST}/base:$TAG"] * 4, "scratch"))
        lines.append(f"FROM {parent} AS Stage{number}")
        start = len(lines)
        rules = ("«copy»", "«meta»") if parent == "scratch" else ("«step»",)
        lines += [step(rng, context, stages, rng.choice(rules)) for _ in range(rng.randint(3, 9))]
        if parent == "scratch":  # Differs: BuildKit takes an unknown name in --chown for root
            lines[start:] = [NAMED_OWNER.sub("--chown=9", line) for line in lines[start:]]
        stages += [] if parent == "scratch" else [f"stage{number}"]
    lines = [_restyled(rng, line, escape) for line in lines]
    lines[0] = "# escape=`\n" * (escape == "`") + lines[0]
    return lines


def _restyled(rng: Random, line: str, escape: str) -> str:
    line = line.replace("\\ ", f"{escape} ")
    if "\n" not in line and rng.random() < 0.3:
        at = rng.choice([found.end() for found in re.finditer(" ", line)])
        gap = rng.choice(("\n", "\n    ", " \n\t", "\n  # a comment\n", "\n\n"))
        line = line[:at] + escape + gap + line[at:]
    keyword, _, rest = line.partition(" ")
    before = rng.choice(("", "", "", "", "", "  ", "\n", "# a comment \\\n"))
    return f"{before}{keyword.lower() if rng.random() < 0.1 else keyword} {rest}"
