from __future__ import annotations

import grimp


def test_no_imports_form_a_cycle_except_for_type_checking():
    graph = grimp.build_graph("django_pgjobs", exclude_type_checking_imports=True, cache_dir=None)
    cycles = [
        (module, imported)
        for module in sorted(graph.modules)
        for imported in graph.find_modules_directly_imported_by(module)
        & graph.find_downstream_modules(module)
    ]
    assert not cycles
