<script lang="ts">
  import { openAction } from "../actions/action.svelte";
  import { createService } from "../actions/services";
  import { can } from "../api/connection.svelte";
  import Heading from "../components/Heading.svelte";
  import ServiceTable from "../panels/ServiceTable.svelte";
</script>

<Heading title="Services">
  {#if can("deploy")}<button class="button primary" onclick={() => openAction(createService())}>New service</button>{/if}
</Heading>
<ServiceTable />
