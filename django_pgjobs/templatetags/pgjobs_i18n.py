"""Django's translation tags for our templates. They find strings as ``translation.py`` does."""

from __future__ import annotations

from typing import Any

from django import template
from django.template.base import Parser, Token
from django.templatetags import i18n
from django.utils.functional import lazy
from django.utils.safestring import SafeString

from ..utils.translation import context_for

register = template.Library()


@register.tag
def translate(parser: Parser, token: Token) -> template.Node:
    """Like Django's ``{% translate %}``."""
    return _add_context(i18n.do_translate(parser, token))


@register.tag
def blocktranslate(parser: Parser, token: Token) -> template.Node:
    """Like Django's ``{% blocktranslate %}``."""
    return _add_context(i18n.do_block_translate(parser, token))


@register.simple_tag(takes_context=True)
def include_translated(context: template.Context, name: str) -> SafeString:
    """Include a template that a site may have copied, along with Django's ``{% translate %}``."""
    assert context.template is not None  # noqa: S101
    included = context.template.engine.get_template(name)
    for node in included.nodelist.get_nodes_by_type(i18n.TranslateNode):
        _add_context(node)
    return included.render(context)


class _MessageContext:
    """Stands in for the ``context`` argument of a tag."""

    def __init__(self, message: str) -> None:
        # Lazy, because Django keeps the result on the node, which all languages' requests share.
        self._context = lazy(context_for, str)(message)

    def resolve(self, _context: template.Context) -> object:
        return self._context


def _add_context(node: Any) -> template.Node:
    if isinstance(node, i18n.BlockTranslateNode):
        message = node.render_token_list(node.singular)[0]
    else:
        message = str(node.filter_expression.var.literal).replace("%", "%%")
    node.message_context = node.message_context or _MessageContext(message)
    return node  # type: ignore[no-any-return]
